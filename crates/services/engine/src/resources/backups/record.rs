//! Stores what the owner knows about a cluster's repositories, and the restores that have not finished.

use std::collections::BTreeMap;

use muster_backup::{Access, Fault, Repository};
use muster_store::{Store, StoreError};
use muster_types::{ClusterName, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::compile::KeptDefaults;
use crate::planning::orders::PendingRestore;
use crate::{EngineConfig, EngineError};

/// Among the documents of the cluster.
const NAME: &str = "data-backups";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BackupRecord {
    /// By `key_of`. They stay when the target changes, since it may change back.
    pub(crate) repositories: BTreeMap<String, KnownRepository>,
    /// The pinned keys of SFTP servers, by host and port.
    pub(crate) host_keys: BTreeMap<String, String>,
    /// Why the last run could not prepare these nodes.
    pub(crate) failures: BTreeMap<NodeName, Fault>,
    pub(crate) restores: BTreeMap<NodeName, PendingRestore>,
    /// The values with which the backups of these restores were made, and which the cluster did not have.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) kept_defaults: KeptDefaults,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct KnownRepository {
    pub(crate) id: String,
    /// This state knows nothing of what happened between an earlier backup and this time.
    pub(crate) since: Timestamp,
    /// The digest of the group's password at the last preparation.
    pub(crate) password: String,
}

/// The nodes whose repositories the last run could not prepare.
pub fn unprepared(store: &dyn Store, cluster: &ClusterName) -> Result<BTreeMap<NodeName, Fault>, StoreError> {
    Ok(store.documents().cluster(cluster).json::<BackupRecord>(NAME)?.unwrap_or_default().failures)
}

/// The values that an unfinished restore needs in place of the defaults. `documents` are those of the cluster.
pub fn restored_defaults(documents: &muster_store::Documents) -> Result<KeptDefaults, StoreError> {
    let record = documents.json::<BackupRecord>(NAME)?.filter(|record| !record.restores.is_empty());
    Ok(record.map(|record| record.kept_defaults).unwrap_or_default())
}

/// Those of these nodes that have a repository on their own disks.
pub fn stores_backups<'a>(
    store: &dyn Store,
    cluster: &ClusterName,
    nodes: impl Iterator<Item = &'a NodeName>,
) -> Result<Vec<&'a NodeName>, StoreError> {
    let record = store.documents().cluster(cluster).json::<BackupRecord>(NAME)?.unwrap_or_default();
    Ok(nodes.filter(|node| !record.stored_on(node).is_empty()).collect())
}

impl BackupRecord {
    pub(crate) fn read(config: &EngineConfig, cluster: &ClusterName) -> Result<Self, EngineError> {
        let record = config.store.documents().cluster(cluster).json(NAME);
        Ok(record.map_err(EngineError::store("read the record of the backups"))?.unwrap_or_default())
    }

    /// The places of the repositories that are on this node.
    pub(super) fn stored_on(&self, node: &NodeName) -> Vec<&str> {
        let (folder, served) = (format!("{node}:"), format!("node://{node}/"));
        let place = |key: &'_ str| key.starts_with(&served) || key.starts_with(&format!("{folder}/"));
        self.repositories.keys().filter(|key| place(key)).map(|key| key.strip_prefix(&folder).unwrap_or(key)).collect()
    }

    pub(crate) fn update(
        config: &EngineConfig,
        cluster: &ClusterName,
        change: impl FnMut(&mut Self),
    ) -> Result<(), EngineError> {
        let updated = config.store.documents().cluster(cluster).update_json(NAME, change);
        updated.map_err(EngineError::store("record the backups"))
    }
}

/// A folder is another one on each node.
pub(crate) fn key_of(repository: &Repository, node: &NodeName) -> String {
    if repository.place.starts_with('/') { format!("{node}:{}", repository.place) } else { repository.place.clone() }
}

/// The key in `host_keys`, unless the file pins the server's key.
pub(crate) fn server_of(repository: &Repository) -> Option<String> {
    let Access::Sftp { host, port, host_key: None, .. } = &repository.access else { return None };
    Some(format!("{host} {port}"))
}
