//! Requests ports, floating IPs, volumes and security groups once, although responses get lost and processes get killed.
//!
//! Each request is noted in the cluster's folder until its outcome is known. Otherwise the next command could create the
//! resource again, or verify that nothing is left just before it appears.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use muster_provider::ProviderError;
use muster_stdx::{percent_encode, write_whole};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::ApiError;
use crate::poll::{Poll, time_to_appear};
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
        write_whole(&self.note_of(label), json!(request).to_string().as_bytes(), 0o600).map_err(on_disk)?;
        match self.api.call(service, create, &[path]).post(json!({ key: fields })).read(key).await {
            Err(error) if error.is_uncertain => self.outcome(&request).await?.ok_or(error),
            result => {
                fs_err::remove_file(self.note_of(label)).map_err(on_disk)?;
                Ok(Item { kind, ..result? })
            }
        }
    }

    /// Waits for the outcome of an interrupted request with this label, if there is one. Returns what it has created.
    pub(crate) async fn await_request(&self, label: &Label) -> Result<Option<Item>, ApiError> {
        self.await_noted(self.note_of(label)).await
    }

    pub(crate) async fn await_all_requests(&self) -> Result<(), ApiError> {
        let entries = match fs_err::read_dir(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(on_disk)?,
        };
        for entry in entries {
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                self.await_noted(entry.path()).await?;
            }
        }
        Ok(())
    }

    async fn await_noted(&self, note: PathBuf) -> Result<Option<Item>, ApiError> {
        let bytes = match fs_err::read(note) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.map_err(on_disk)?,
        };
        // A power failure can leave an empty note; the request is over by the time this machine runs again.
        let Ok(request) = serde_json::from_slice(&bytes) else { return Ok(None) };
        self.outcome(&request).await
    }

    async fn outcome(&self, request: &OpenRequest) -> Result<Option<Item>, ApiError> {
        let mut poll = Poll::new(time_to_appear(self.api.age(&request.sent_at)));
        loop {
            let items = resources::list(&self.api, &[request.kind], Some(&request.label)).await?;
            let created = items.into_iter().find(|item| !item.persists());
            if created.is_some() || !poll.again().await {
                fs_err::remove_file(self.note_of(&request.label)).map_err(on_disk)?;
                return Ok(created);
            }
        }
    }

    /// The resources of one label are requested one after the other.
    fn note_of(&self, label: &Label) -> PathBuf {
        self.folder.join(format!("{PREFIX}{}.json", percent_encode(&label.token)))
    }
}

fn on_disk(error: io::Error) -> ProviderError {
    ProviderError::permanent("note a request", "the cluster's folder cannot be used").source(error)
}
