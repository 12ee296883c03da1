//! Describes what a node has missed of the runs that were meant for it; see `docs/decisions/0108-nodes-catch-up.md`.

mod approval;
mod expected;
pub(crate) mod revocation;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_api::{REVOKED_PART, StatusReply};
use muster_store::{NodeRecord, StoredText};
use muster_types::{MachineId, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

pub use approval::Approval;
pub use expected::Expected;

const PAUSE_FIRST: Duration = Duration::from_secs(15);
/// The longest pause is about an hour.
const DOUBLINGS_MAX: u32 = 8;

pub type Backlog = BTreeMap<NodeName, Missed>;

/// The stored entry of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Missed {
    pub(crate) machine: MachineId,
    /// The hash in the node's record at the time.
    recorded: Option<String>,
    /// The hash from before the rollout that was unfinished on the node at the time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before_trial: Option<String>,
    /// The hashes of all documents that the node may have.
    possible: BTreeSet<String>,
    /// The configuration of the last run, with guesses for addresses that were unknown.
    document: StoredText,
    hash: String,
    /// The users who may have more access than that document gives. `None` if nobody has; empty if they are unknown.
    pub losing: Option<BTreeSet<String>>,
    /// The items that have left in runs without `prune`. The node keeps them, like those that took part.
    #[serde(default)]
    pub left_earlier: BTreeSet<String>,
    /// The agent has confirmed that this access has ended.
    pub is_revoked: bool,
    /// `None`: everything but revocations waits for `up`.
    pub approval: Option<Approval>,
    /// The run could not reach the node.
    pub was_silent: bool,
    /// False while the run is in progress, and after it was killed.
    pub has_ended: bool,
    is_restored: bool,
    /// That document was rolled out, so it replaces ended access whatever the result of its run.
    #[serde(default)]
    has_rollout: bool,
    /// The rollout of that document has stopped, so only its revocations are due.
    #[serde(default)]
    pub is_reverted: bool,
    /// `--limit` has left the node out, so it gets only revocations until a command selects it.
    #[serde(default)]
    pub is_excluded: bool,
    /// Why the last attempt to catch up has failed.
    pub obstacle: Option<String>,
    attempts: u32,
    retry_at: Option<Timestamp>,
}

impl Missed {
    /// False once the node has another machine, or has completed any other configuration.
    pub fn is_about(&self, record: &NodeRecord) -> bool {
        // A revert changes the record first, even if it then cannot reach the node.
        let awaits_revert =
            record.trial.is_some() && self.before_trial.is_some() && record.document_hash == self.before_trial;
        record.machine.as_ref() == Some(&self.machine) && (record.document_hash == self.recorded || awaits_revert)
    }

    /// Whether the last run had another configuration for the node than its record has.
    pub fn lacks_configuration(&self) -> bool {
        let is_due = !self.is_reverted || self.approval.is_some();
        is_due && self.recorded.as_ref() != Some(&self.hash) || self.possible.len() > 1
    }

    /// A node whose document a restored state does not know may have given access since, which must stay.
    pub fn needs_revocation(&self, status: &StatusReply) -> bool {
        let Some(config) = &status.config else { return false };
        // A revert or an earlier revocation may have left a replacement of ended access.
        let may_differ =
            config.hash != self.hash || status.parts.contains_key(REVOKED_PART) || !status.drifted.is_empty();
        // The agent's confirmation does not cover files of rights, which take a second request.
        let is_complete = self.is_revoked && self.is_confirmed_by(status);
        self.losing.is_some()
            && may_differ
            && !is_complete
            && (!self.is_restored || self.possible.contains(&config.hash))
    }

    /// Whether the agent reports that it has carried out these revocations.
    pub fn is_confirmed_by(&self, status: &StatusReply) -> bool {
        status.parts.get(REVOKED_PART).is_some_and(|hash| *hash == *self.hash)
    }

    /// Later runs, which a restored state does not know, may have taken back what was approved.
    pub fn mark_restored(&mut self) {
        self.is_restored = true;
        self.approval = None;
    }

    pub fn is_due(&self, now: Timestamp) -> bool {
        self.retry_at.is_none_or(|at| at <= now)
    }

    pub fn postpone(&mut self, obstacle: String, now: Timestamp) {
        self.retry_at = Some(now + PAUSE_FIRST * (1 << self.attempts.min(DOUBLINGS_MAX)));
        self.attempts += 1;
        self.obstacle = Some(obstacle);
    }

    /// What the node still lacks after it has become ready with the approved configuration.
    pub fn after_catching_up(self, record: &NodeRecord) -> Option<Self> {
        let recorded = record.document_hash.clone();
        let is_current = self.approval.as_ref()?.is_last || recorded.as_ref() == Some(&self.hash);
        let possible = recorded.iter().cloned().collect();
        let rest = Self { recorded, possible, losing: None, approval: None, was_silent: false, obstacle: None, ..self };
        (!is_current).then_some(rest)
    }
}
