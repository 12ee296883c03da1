//! The goals of runs. Each has a planner, which returns the orders, and the steps that carry these out.

pub(super) mod fence;
pub(super) mod file;
pub(super) mod operation;
pub(super) mod removal;
pub(super) mod repair;
mod skipped;

use muster_app::exit::ExitStatus;
use muster_app::outcome::AppliedVersion;
use muster_engine::{Exit, Outcome};

/// Who has asked for a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Initiator {
    User,
    /// The controller, or the process that removes expired clusters.
    Automation,
}

/// The result of a run.
pub struct Finished {
    pub outcome: Outcome,
    pub(super) version: Option<AppliedVersion>,
    /// What remains on machines that outlive a removed cluster.
    pub remains: Vec<String>,
    /// Whether the steps after the nodes, such as the start of services, have succeeded.
    is_complete: bool,
}

impl Finished {
    fn of(outcome: Outcome) -> Self {
        Self { outcome, version: None, remains: Vec::new(), is_complete: true }
    }

    pub fn status(&self) -> ExitStatus {
        match self.outcome.exit {
            Exit::Done if !self.is_complete => ExitStatus::PARTLY,
            exit => ExitStatus(exit.code()),
        }
    }
}
