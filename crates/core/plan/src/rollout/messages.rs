//! Defines the events that go into a rollout, and the orders that come out.

use muster_types::{GroupName, NodeName};

/// What has happened to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// Its part of the round begins. `waits`: whether something besides its batch delays it. May be answered by `Revoke`.
    Began { waits: bool },
    /// Nothing else delays it. Answered by `Apply` or `Hold`, when its batch has come.
    Waiting,
    /// It is an existing host that is about to get its first document. Answered by `Apply` or `Hold`.
    Added {
        can_log_in: bool,
        /// Its steps may need other hosts, so it cannot go alone.
        needs_others: bool,
    },
    /// A step of its first document does not end, and may be waiting for another host.
    Stalled,
    /// It keeps a first document whose steps have failed or have not ended, which proves nothing about the later steps.
    Incomplete,
    /// Its trial has yet to begin. May be answered by `LogIn`.
    Preparing,
    /// A new log-in was tried without the edit. After a revert, it may be answered by `Apply`.
    LoginTried { works: bool },
    /// Its steps have ended, and for an edit its health checks have passed.
    Applied,
    /// `is_conclusive`: it was watched, and nothing that it runs was broken before. Answered by `Confirm`.
    Checked { is_conclusive: bool },
    /// For a host with its first document, it is answered by `Check`, when the hosts that it has delayed have their steps.
    Confirmed,
    /// The owner is locked out: a log-in or the confirmation has failed. May be answered by `Revert`.
    LockedOut,
    /// It is ready.
    Passed,
    /// Its attempts are used up. An edit is answered by `Revert` or `Confirm`.
    Failed(Failure),
    /// It has passed, or was not changed, and fails the final check.
    FailedLater,
    /// Something that concerns other nodes too has failed on it.
    FailedForAll,
    /// Its part of the round has ended, in whatever way.
    Ended,
    /// Its revert at the end of the run has ended.
    Reverted(RevertResult),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Failure {
    /// For a repair: something fails that worked before.
    pub is_worse: bool,
    /// New settings of its firewall or sshd have failed.
    pub is_of_access: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RevertResult {
    Healthy,
    /// It keeps the edit.
    Refused,
    /// It does not work.
    Failed,
}

/// What has to be done with a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// End the access that the edit ends, and change nothing else.
    Revoke,
    /// Find out whether a new log-in works without the edit.
    LogIn,
    Apply,
    /// Leave it as it is, because of the failure of this other node.
    Hold(NodeName),
    /// `is_watched`: it has to stay healthy for some time, instead of being asked once.
    Check {
        is_watched: bool,
    },
    /// End its trial over a new connection to its agent.
    Confirm {
        logs_in: bool,
    },
    Revert,
    /// The rollout has stopped, but the node keeps the edit, which has repaired it.
    KeepRepair,
    /// It keeps the edit, and forgets its former configuration.
    Close,
}

pub type Orders = Vec<(NodeName, Order)>;

/// How far a round has come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    Batches,
    /// Services are updated, and the nodes are checked again. A failure of the services counts as one of this node.
    FinalCheck(NodeName),
    /// Machines may be removed.
    Succeeded,
    Failed,
}

/// A node whose record shows a trial at the end of a run, perhaps that of an earlier run.
#[derive(Debug, Clone)]
pub struct ChangedNode {
    pub node: NodeName,
    pub group: GroupName,
    pub works: bool,
    /// It has not been ready since its trial began.
    pub is_pending: bool,
}
