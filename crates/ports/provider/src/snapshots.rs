//! Named snapshots of the disks of machines: an optional interface of providers.

use async_trait::async_trait;
use muster_types::{MachineId, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ProviderError;

/// The content of all disks of a machine at one moment. It is removed with the machine.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Snapshot {
    pub name: String,
    pub created_at: Timestamp,
}

/// Each of these can be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotAction {
    /// The machine may be running. An existing snapshot of the same name is kept.
    Create,
    /// Powers the machine off and resets its disks. All snapshots are kept.
    Restore,
    Remove,
}

#[async_trait]
pub trait Snapshots: Send + Sync {
    /// Oldest first.
    async fn list_snapshots(&self, id: &MachineId) -> Result<Vec<Snapshot>, ProviderError>;

    async fn snapshot(&self, id: &MachineId, action: SnapshotAction, name: &str) -> Result<(), ProviderError>;
}
