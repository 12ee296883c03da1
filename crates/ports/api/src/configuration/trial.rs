//! The requests that put a node's next configuration on trial: the node reverts unless the owner confirms it.

use muster_types::{Generation, Redacted};
use serde::{Deserialize, Serialize};

use crate::{AgentRoute, OwnerLogin};

/// Every request can be repeated.
pub const TRIAL: AgentRoute<TrialRequest, TrialStage> =
    AgentRoute::post("the trial of its configuration", "/config/trial");

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TrialRequest {
    pub generation: Generation,
    pub order: TrialOrder,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrialOrder {
    /// The node saves its configuration, to return to it.
    Begin(Box<TrialTerms>),
    /// The time for the confirmation begins anew.
    Extend,
    /// From now on, the node reverts only on request.
    Confirm,
    /// The answer comes when the revert has ended, or after a few seconds.
    Revert,
    /// The node deletes the saved configuration.
    Close,
    /// Needs no trial. The node applies its configuration again, without the access that revocations have ended.
    Restrict,
}

/// Nodes store it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TrialTerms {
    pub confirm_within_ms: u64,
    /// An earlier run has left its rollout unfinished, so the configuration that it has saved is the last good one.
    pub continues: bool,
    /// A revert gives back the access that this log-in needs.
    pub login: OwnerLogin,
    /// Why the change must not be reverted.
    pub obstacle: Option<String>,
    /// Shell scripts that must succeed before a revert.
    pub checks: Vec<Redacted<String>>,
    /// The programs of `access` in recipes, which bring the former settings into force after a revert.
    pub access_programs: Vec<String>,
    /// The node is an existing host. If no document is in use on it, a revert returns it to what it had before.
    #[serde(default)]
    pub is_first: bool,
    /// The account of the confirming log-in, unless that is root. The node notes whether it may use `sudo`.
    #[serde(default)]
    pub sudo_account: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrialStage {
    /// The node has no configuration to which it could return.
    Absent,
    Open,
    Confirmed,
    Reverting,
    Reverted,
    /// The revert has not begun, for this reason.
    Refused(String),
    /// The former configuration has failed, for this reason.
    Failed(String),
}

/// Whether `TrialTerms::sudo_account` could use `sudo` when the trial began, and no longer can.
pub const HAS_LOST_SUDO: AgentRoute<(), bool> = AgentRoute::get("the rights of its owner", "/config/trial/sudo");

/// The units that the configuration on trial has started, reloaded or stopped.
pub const TOUCHED_UNITS: AgentRoute<(), TouchedUnits> = AgentRoute::get("its units", "/config/trial/units");

pub type TouchedUnits = std::collections::BTreeMap<String, TouchedUnit>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TouchedUnit {
    /// It failed or kept restarting before the edit, too. The other fields are then empty.
    pub was_broken: bool,
    pub has_failed: bool,
    /// It has ended, and systemd is going to start it again.
    pub is_restarting: bool,
    /// How often systemd has done that.
    pub restarts: u32,
}
