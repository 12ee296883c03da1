//! Finds and removes what a plug-in has created for any cluster.

use async_trait::async_trait;
use muster_cloud::{Leftovers, remove_all};
use muster_provider::{Account, Resource};
use serde_json::{Value, json};

use crate::Result;
use crate::machines::Machines;
use crate::protocol::{Entry, State};

struct OfScope<'a> {
    machines: &'a Machines,
    scope: &'a str,
}

fn resource(entry: &Entry) -> Option<Resource> {
    let kind = if entry.state == State::Unfinished { "unfinished machine" } else { "machine" };
    Some(Resource { scope: entry.scope()?.to_owned(), kind, id: entry.id.to_string() })
}

#[async_trait]
impl Leftovers for OfScope<'_> {
    async fn find(&self) -> Result<Vec<Resource>> {
        Ok(self.machines.entries(Some(self.scope)).await?.machines.iter().filter_map(resource).collect())
    }

    async fn remove(&self, resource: &Resource) -> Result<()> {
        self.machines.client.call::<Value>("destroy", json!({ "scope": self.scope, "id": resource.id })).await?;
        Ok(())
    }
}

#[async_trait]
impl Account for Machines {
    fn scope(&self) -> &str {
        self.scope.id()
    }

    async fn confirm_credentials(&self) -> Result<()> {
        self.remember()
    }

    async fn resources(&self) -> Result<Vec<Resource>> {
        Ok(self.entries(None).await?.machines.iter().filter_map(resource).collect())
    }

    async fn purge(&self, scope: &str) -> Result<()> {
        remove_all(&OfScope { machines: self, scope }).await
    }
}
