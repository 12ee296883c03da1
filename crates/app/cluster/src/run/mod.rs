//! Changes a cluster in three steps: [`plan`] a [`Goal`], [`approve`] the proposal, and [`execute`] it.
//!
//! See `docs/decisions/0102-one-run.md`.

pub mod apply;
mod approval;
pub mod drift;
mod execution;
mod fixed_networks;
mod goals;
mod known_warnings;
pub mod node_operations;
mod planning;
pub(crate) mod recording;
pub mod remove;
mod runner;
pub mod scale;
pub mod upgrade;

pub use approval::{Approved, Refused, approve};
pub use execution::{carry_out, execute};
pub use goals::fence::FenceGoal;
pub use goals::file::{FileGoal, FilePlan};
pub use goals::operation::OperationGoal;
pub use goals::removal::RemovalGoal;
pub use goals::repair::RepairGoal;
pub use goals::{Finished, Initiator};
pub use planning::{Goal, Proposal, plan};
pub use runner::Progress;

pub use crate::guards::{Consent, DirectGoal, DirectProposal, Permit, Question, Refusal, plan_file};
