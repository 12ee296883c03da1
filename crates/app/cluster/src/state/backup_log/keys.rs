//! Records which keys of clusters the last backups contain, since a restore is useless with keys that the nodes have dropped.

use std::collections::BTreeMap;

use muster_app::error::Failure;
use muster_pki::Authority;
use muster_store::CLUSTERS;
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::context::Context;

/// For backups that were written or restored by a command. The log of the schedule has its own keys.
const DOCUMENT: &str = "controller/backup-keys.json";

/// Identifies the keys that clusters had at one time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BackupKeys(BTreeMap<ClusterName, Digests>);

/// SHA-256 of certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Digests {
    /// Of the CA with which the cluster was created. It tells the cluster from an earlier one with its name.
    first: String,
    /// Of the CAs that its nodes trust.
    trusted: String,
}

/// What a backup has of a cluster's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    Nothing,
    FormerKeys,
    CurrentKeys,
}

impl Digests {
    fn of(authority: &Authority) -> Self {
        let digest = |pem: &str| hex::encode(Sha256::digest(pem));
        Self { first: digest(authority.first_pem()), trusted: digest(authority.trusted_pem()) }
    }
}

impl BackupKeys {
    /// Leaves out keys that cannot be read: they must not prevent a backup of the others.
    pub fn current(context: &Context) -> Self {
        let names = context.documents().at(CLUSTERS).names().unwrap_or_default();
        let clusters = names.iter().filter_map(|name| name.strip_suffix("/pki/ca.crt")?.parse::<ClusterName>().ok());
        Self(clusters.filter_map(|name| Some((name.clone(), Digests::of(&authority(&name, context)?)))).collect())
    }

    /// Whether one of these clusters has got other keys since.
    pub fn are_outdated(&self, context: &Context) -> bool {
        let mut current = self.0.keys().filter_map(|name| authority(name, context));
        current.any(|authority| self.coverage(&authority) == Coverage::FormerKeys)
    }

    pub(super) fn coverage(&self, authority: &Authority) -> Coverage {
        let current = Digests::of(authority);
        match self.0.get(authority.cluster()).filter(|saved| saved.first == current.first) {
            None => Coverage::Nothing,
            Some(saved) if *saved == current => Coverage::CurrentKeys,
            Some(_) => Coverage::FormerKeys,
        }
    }

    pub(super) fn of_commands(context: &Context) -> Result<Self, Failure> {
        Ok(context.documents().json(DOCUMENT)?.unwrap_or_default())
    }
}

/// Writes a backup with `write`, and records its keys. That fails on a read-only database, whose backup still counts.
pub fn recording<T>(context: &Context, write: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    context.store()?;
    let keys = BackupKeys::current(context);
    let written = write()?;
    if !keys.0.is_empty() {
        context.documents().put_json(DOCUMENT, &keys).ok();
    }
    Ok(written)
}

/// A backup cannot contain the record of itself.
pub fn record_restored(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    let Some(authority) = authority(cluster, context) else { return Ok(()) };
    let insert = |keys: &mut BackupKeys| drop(keys.0.insert(cluster.clone(), Digests::of(&authority)));
    Ok(context.documents().update_json(DOCUMENT, insert)?)
}

/// Whether this state has the same cluster with a later key than that of a backup.
pub(crate) fn is_replaced(saved: &Authority, context: &Context) -> bool {
    let current = context.has_state().then(|| authority(saved.cluster(), context)).flatten();
    current.is_some_and(|current| current.ca_pem() != saved.ca_pem() && current.all_pem().contains(saved.ca_pem()))
}

fn authority(cluster: &ClusterName, context: &Context) -> Option<Authority> {
    Authority::open(&context.pki(cluster), cluster).ok()?
}
