//! Requests ports, floating IPs, volumes and security groups once, although responses get lost and processes get killed.
//!
//! Each request is noted in a document until its outcome is known. Otherwise the next command could create the
//! resource again, or verify that nothing is left just before it appears.

use muster_provider::ProviderError;
use muster_stdx::percent_encode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::ApiError;
use crate::poll::{poll_for, time_to_appear};
use crate::project::Project;
use crate::resources::{self, Item, Kind, Label, Names};

const PREFIX: &str = "request-";

#[derive(Serialize, Deserialize)]
struct OpenRequest {
    kind: Kind,
    label: Label,
    /// By the cloud's clock.
    sent_at: String,
}

impl Project {
    /// Sends one request. If its outcome is unknown, waits for the resource to appear instead of sending another.
    pub(crate) async fn create(&self, kind: Kind, label: &Label, mut fields: Value) -> Result<Item, ApiError> {
        let Names { service, path, key, create, .. } = kind.names();
        fields["description"] = label.to_string().into();
        if kind != Kind::FloatingIp {
            fields["name"] = label.name().into();
        }
        let sent_at = self.api.now().map(|now| now.to_string()).unwrap_or_default();
        let request = OpenRequest { kind, label: label.clone(), sent_at };
        self.documents.put_json(&note_of(label), &request).map_err(ProviderError::from)?;
        match self.api.call(service, create, &[path]).post(json!({ key: fields })).read(key).await {
            Err(error) if error.is_uncertain => self.outcome(&request).await?.ok_or(error),
            result => {
                self.documents.remove(&note_of(label)).map_err(ProviderError::from)?;
                Ok(Item { kind, ..result? })
            }
        }
    }

    /// Waits for the outcome of an interrupted request with this label, if there is one. Returns what it has created.
    pub(crate) async fn await_request(&self, label: &Label) -> Result<Option<Item>, ApiError> {
        self.await_noted(&note_of(label)).await
    }

    pub(crate) async fn await_all_requests(&self) -> Result<(), ApiError> {
        for name in self.documents.names().map_err(ProviderError::from)? {
            if name.starts_with(PREFIX) {
                self.await_noted(&name).await?;
            }
        }
        Ok(())
    }

    async fn await_noted(&self, name: &str) -> Result<Option<Item>, ApiError> {
        let Some(note) = self.documents.get(name).map_err(ProviderError::from)? else { return Ok(None) };
        // Only a power failure leaves a note empty; that request is over.
        let Ok(request) = self.documents.parse(&note) else { return Ok(None) };
        self.outcome(&request).await
    }

    async fn outcome(&self, request: &OpenRequest) -> Result<Option<Item>, ApiError> {
        let mut backoff = poll_for(time_to_appear(self.api.age(&request.sent_at)));
        loop {
            let items = resources::list(&self.api, &[request.kind], Some(&request.label)).await?;
            let created = items.into_iter().find(|item| !item.persists());
            if created.is_some() || !backoff.wait().await {
                self.documents.remove(&note_of(&request.label)).map_err(ProviderError::from)?;
                return Ok(created);
            }
        }
    }
}

/// The resources of one label are requested one after the other.
fn note_of(label: &Label) -> String {
    format!("{PREFIX}{}.json", percent_encode(&label.token))
}
