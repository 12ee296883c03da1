//! Updates the programs of services as the last step of a rollout, so that nodes and services return together.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::{Outcome, Prepared, ServiceUpdates};
use muster_failover::operator::ProgramUpdate;
use muster_plan::Verb;
use muster_types::ResourceKind;

use super::client::ServiceClient;
use crate::context::Context;
use crate::open::Opened;

pub(crate) struct RolloutUpdates<'a> {
    pub(super) entries: BTreeMap<String, ProgramUpdate>,
    pub(super) opened: &'a Opened,
    pub(super) context: &'a Context,
}

/// Whether a revert can take the plan back, and new programs need nothing that the run provides only after the nodes.
pub(super) fn allows_updates(prepared: &Prepared) -> bool {
    prepared.irreversible_nodes().is_empty()
        && prepared.actions().iter().all(|action| matches!(action.verb, Verb::Keep | Verb::Configure))
        && prepared.changes().iter().all(|it| !matches!(it.kind, ResourceKind::Certificate | ResourceKind::Voters))
}

impl RolloutUpdates<'_> {
    /// Gives the services their former programs, if the rollout has stopped and all nodes have returned.
    pub(crate) async fn take_back(&self, outcome: &Outcome) -> Result<(), Failure> {
        if self.entries.is_empty() || outcome.rollout.as_ref().is_none_or(|stopped| !stopped.not_restored.is_empty()) {
            return Ok(());
        }

        let mut client = ServiceClient::change_all(self.opened, self.context).await?;

        // Those that are down may wait for each other, so they return first, and at once.
        let (down, running): (BTreeSet<String>, BTreeSet<String>) =
            self.entries.keys().cloned().partition(|name| client.survey().running(name).is_none());
        for name in &down {
            self.restore(&mut client, name).await?;
        }
        for name in running {
            let service = client.service(&name)?;
            if service.definition != self.entries[&name].former {
                self.restore(&mut client, &name).await?;
                client.wait_until_running(&BTreeSet::from([name]), &BTreeSet::new()).await?;
            } else if service.previous.as_ref() == Some(&service.definition) {
                // Its update had only been announced.
                client.edit(&name, |service, _| service.previous = None).await?;
            }
        }
        client.wait_until_running(&down, &BTreeSet::new()).await
    }

    async fn restore(&self, client: &mut ServiceClient<'_>, name: &str) -> Result<(), Failure> {
        let restoring = client.edit(name, |service, serial| {
            service.definition = self.entries[name].former.clone();
            service.previous = None;
            service.revision = serial;
        });
        restoring.await
    }

    async fn update_all(&self) -> Result<(), Failure> {
        let mut client = ServiceClient::change_all(self.opened, self.context).await?;
        for (name, update) in &self.entries {
            client.update(name, update.new.clone()).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl ServiceUpdates for RolloutUpdates<'_> {
    async fn apply(&self) -> Result<(), String> {
        Box::pin(self.update_all()).await.map_err(|failure| failure.message())
    }
}
