//! Defines the list of a cluster's versions, and what follows from it. Pure.

use std::collections::BTreeMap;

use muster_app::outcome::VersionResult;
use muster_store::NodeRecord;
use muster_types::{NodeName, Timestamp};
use serde::{Deserialize, Serialize};

const VERSIONS_MAX: usize = 50;
/// The limit for the files that the versions of a cluster have whole.
const BYTES_MAX: usize = 32 << 20;
/// The limit for the copied content that only former versions need.
const REPLACED_BYTES_MAX: u64 = 1 << 30;
const CHECKOUTS_MAX: usize = 16;

/// The stored list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// The oldest comes first.
    pub versions: Vec<Version>,
    /// The version that repairs and `scale` use. It is not the latest during a rollout, and after one has stopped.
    pub current: u64,
    /// The nodes that may be on another version than the current one.
    pub(crate) nodes: BTreeMap<NodeName, NodeVersion>,
    /// The release of Muster that has last applied a version to all nodes. An unchanged file makes no new version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) applied_by: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub number: u64,
    /// `None` if it was not recorded; so are the time and the program then.
    pub author: Option<String>,
    pub at: Option<Timestamp>,
    /// The release of Muster, which supplies the built-in recipes.
    pub program: Option<String>,
    pub commit: Option<String>,
    pub result: VersionResult,
    /// Its run had `--limit`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
    /// The version that was current before it; 0 for the first.
    pub base: u64,
    /// The version to which it is a rollback.
    pub restores: Option<u64>,
    /// The secrets to which it gives new values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) secrets: Vec<String>,
    /// The nodes on which it may have run a step that cannot be reverted, with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) irreversible: BTreeMap<NodeName, String>,
    pub(crate) digest: String,
    pub(crate) bytes: usize,
    /// The size of its copied content that the next version no longer has.
    #[serde(default)]
    pub(crate) replaced_bytes: u64,
    /// The places from which it was applied.
    pub(crate) checkouts: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeVersion {
    /// The version that the node is on for as long as its record has `document_hash`.
    pub(crate) number: u64,
    pub(crate) document_hash: Option<String>,
    /// The version that an unfinished run gives it.
    pub(crate) next: Option<u64>,
    /// Only a reviewed plan may take the node back from a newer version, since that may lose data.
    pub(crate) is_irreversible: bool,
}

impl Index {
    pub fn latest(&self) -> Option<&Version> {
        self.versions.last()
    }

    /// The oldest release of Muster whose recipes nodes may have. `None` if it was not recorded, or there is no version.
    pub fn program(&self) -> Option<&str> {
        let is_complete =
            |version: &&Version| matches!(version.result, VersionResult::Succeeded | VersionResult::Unknown);
        let on_all_nodes = self.versions.iter().rfind(is_complete).or(self.versions.first());
        self.applied_by.as_deref().or_else(|| on_all_nodes?.program.as_deref())
    }

    /// 0 if there is no version.
    pub fn latest_number(&self) -> u64 {
        self.latest().map_or(0, |latest| latest.number)
    }

    pub fn get(&self, number: u64) -> Option<&Version> {
        self.versions.iter().find(|version| version.number == number)
    }

    /// Whether the cluster keeps to a former version, because the rollout of the latest has not been completed.
    pub(crate) fn keeps_former(&self) -> bool {
        self.current != self.latest_number()
    }

    /// Whether all nodes are known to be on the latest version.
    pub(crate) fn is_uniform(&self) -> bool {
        self.nodes.is_empty() && !self.keeps_former()
    }

    /// The newest version that nodes may have, and those that it was built on, newest first.
    pub fn ancestry(&self) -> impl Iterator<Item = &Version> {
        let latest = self.latest().filter(|latest| latest.result != VersionResult::Reverted);
        let newest = latest.or_else(|| self.get(self.current));
        std::iter::successors(newest, |version| self.get(version.base)).take(self.versions.len())
    }

    /// The versions that have made a new value of this secret the current one, newest first.
    pub(super) fn changes_of_secret<'a>(&'a self, name: &'a String) -> impl Iterator<Item = &'a Version> {
        self.versions.iter().rev().filter(move |version| {
            let has_successor = self.versions.iter().any(|later| later.base == version.number);
            version.secrets.contains(name) && (version.number == self.current || has_successor || version.is_good())
        })
    }

    /// The version to which `rollback` returns by default. Repeated rollbacks go further back, but an unsuccessful one
    /// is tried again.
    pub fn rollback_target(&self) -> Option<&Version> {
        let latest = self.latest()?;
        let restored = |version: &Version| self.get(version.restores.filter(|number| *number < version.number)?);
        if let Some(target) = restored(latest).filter(|_| latest.result != VersionResult::Succeeded) {
            return Some(target);
        }

        let origin = std::iter::successors(Some(latest), |version| restored(version)).last()?;
        let limit = origin.restores.unwrap_or(origin.number);
        // The latest version may differ from the current one only in its secrets.
        let differs = |version: &Version| version.digest != latest.digest || version.number == self.current;
        self.versions.iter().rfind(|version| version.number < limit && version.is_good() && differs(version))
    }

    /// Whether a run with these files, and new values of these secrets, repeats the latest version.
    pub(crate) fn is_latest(&self, digest: &str, secrets: &[String]) -> bool {
        self.latest().is_some_and(|latest| {
            let unapplied = if self.keeps_former() { latest.secrets.as_slice() } else { &[] };
            latest.digest == digest && unapplied == secrets
        })
    }

    pub(crate) fn version_of(&self, record: &NodeRecord) -> u64 {
        match self.nodes.get(&record.name) {
            Some(node) if node.document_hash == record.document_hash => node.number,
            Some(node) => node.next.unwrap_or(self.current),
            None => self.current,
        }
    }

    /// The nodes that have completed a configuration, by its version.
    pub fn nodes_by_version(&self, records: &[NodeRecord]) -> BTreeMap<u64, Vec<NodeName>> {
        let mut nodes: BTreeMap<u64, Vec<NodeName>> = BTreeMap::new();
        for record in records.iter().filter(|record| record.document_hash.is_some()) {
            nodes.entry(self.version_of(record)).or_default().push(record.name.clone());
        }
        nodes
    }

    /// Drops the oldest versions beyond the limits, and returns their numbers.
    pub(super) fn trim(&mut self) -> Vec<u64> {
        let target = self.rollback_target().map_or(0, |target| target.number);
        let mut needed = vec![self.current, self.latest_number(), target];
        // A plan with a former value of a secret names the version that has replaced it.
        let secrets = self.versions.iter().flat_map(|version| &version.secrets);
        needed.extend(secrets.filter_map(|name| Some(self.changes_of_secret(name).next()?.number)));
        let mut dropped = Vec::new();
        while self.is_too_large(&needed) {
            let Some(at) = self.versions.iter().position(|version| !needed.contains(&version.number)) else { break };
            let version = self.versions.remove(at);
            // A rollback to an older version still passes its steps. The latest one stays, so there is a next one.
            if at > 0 {
                self.versions[at].irreversible.extend(version.irreversible);
            }
            dropped.push(version.number);
        }
        dropped
    }

    /// The content of the needed versions does not count, or one large file would displace all others.
    fn is_too_large(&self, needed: &[u64]) -> bool {
        let others = self.versions.iter().filter(|version| !needed.contains(&version.number));
        self.versions.len() > VERSIONS_MAX
            || self.versions.iter().map(|version| version.bytes).sum::<usize>() > BYTES_MAX
            || others.map(|version| version.replaced_bytes).sum::<u64>() > REPLACED_BYTES_MAX
    }
}

impl Version {
    /// `version 8 (ann, 2027-01-05 14:02 UTC)`.
    pub fn title(&self) -> String {
        match self.author.as_ref().zip(self.at) {
            Some((author, at)) => format!("version {} ({author}, {})", self.number, at.strftime("%Y-%m-%d %H:%M UTC")),
            None => format!("version {}", self.number),
        }
    }

    pub(crate) fn add_checkout(&mut self, checkout: &str) {
        self.checkouts.retain(|known| known != checkout);
        self.checkouts.insert(0, checkout.to_owned());
        self.checkouts.truncate(CHECKOUTS_MAX);
    }

    /// A success stays: a later failure with the same files has another cause.
    pub(crate) fn set_result(&mut self, result: VersionResult) {
        if self.result != VersionResult::Succeeded {
            self.result = result;
        }
    }

    pub fn is_good(&self) -> bool {
        matches!(self.result, VersionResult::Succeeded | VersionResult::Unknown)
            || self.is_limited && self.result == VersionResult::Partial
    }
}

#[cfg(test)]
mod tests {
    use VersionResult::{Failed, Succeeded};

    use super::*;

    /// Appends a version, and returns the default of `rollback`.
    fn add(index: &mut Index, result: VersionResult, restores: Option<u64>) -> Option<u64> {
        let number = index.latest_number() + 1;
        let digest = restores.map_or_else(|| number.to_string(), |earlier| index.get(earlier).unwrap().digest.clone());
        index.versions.push(Version { number, result, restores, digest, ..Version::default() });
        index.current = number;
        index.rollback_target().map(|target| target.number)
    }

    #[test]
    fn rollbacks_skip_failures_and_go_further_back() {
        let mut index = Index::default();
        assert_eq!(add(&mut index, Succeeded, None), None);
        assert_eq!(add(&mut index, Succeeded, None), Some(1));
        assert_eq!(add(&mut index, Failed, None), Some(2));
        assert_eq!(add(&mut index, Succeeded, None), Some(2));
        assert_eq!(add(&mut index, Failed, Some(2)), Some(2));
        assert_eq!(add(&mut index, Succeeded, Some(2)), Some(1));
        assert_eq!(add(&mut index, Succeeded, Some(1)), None);
    }

    #[test]
    fn a_new_program_counts_once_it_has_configured_all_nodes() {
        let mut index = Index::default();
        for (result, program, counted) in [
            (Failed, "0.4.0", "0.4.0"),
            (Succeeded, "0.4.0", "0.4.0"),
            (VersionResult::Partial, "0.5.0", "0.4.0"),
            (Failed, "0.5.0", "0.4.0"),
            (Succeeded, "0.5.0", "0.5.0"),
        ] {
            add(&mut index, result, None);
            index.versions.last_mut().unwrap().program = Some(program.to_owned());
            assert_eq!(index.program(), Some(counted), "{result:?}");
        }
    }

    #[test]
    fn only_content_that_former_versions_need_counts_for_the_limit() {
        let mut index = Index::default();
        for _ in 0..5 {
            add(&mut index, Succeeded, None);
        }
        index.versions[3].replaced_bytes = 2 * REPLACED_BYTES_MAX;
        assert!(index.trim().is_empty());

        index.versions[1].replaced_bytes = REPLACED_BYTES_MAX;
        index.versions[2].replaced_bytes = 1;
        assert_eq!(index.trim(), [1, 2]);
    }

    #[test]
    fn the_limits_spare_the_versions_that_are_needed() {
        let mut index = Index::default();
        add(&mut index, Succeeded, None);
        for _ in 0..=VERSIONS_MAX {
            add(&mut index, Failed, None);
        }
        index.current = 3;
        assert_eq!(index.trim(), [2, 4]);

        index.versions[0].bytes = BYTES_MAX + 1;
        index.trim();
        assert_eq!(index.versions.iter().map(|version| version.number).collect::<Vec<_>>(), [1, 3, 52]);
    }
}
