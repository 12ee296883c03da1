//! Changes a cluster in three steps: [`plan`] a [`Goal`], [`approve`] the proposal, and [`execute`] it.
//!
//! See `docs/decisions/0102-one-run.md`.

pub mod apply;
mod approval;
mod content;
mod direct;
mod execution;
mod fixed_networks;
mod goals;
mod guards;
mod known_warnings;
pub mod node_operations;
pub mod plan_file;
mod planning;
mod runner;
pub mod scale;
pub mod services;
pub mod upgrade;

pub use approval::{Approved, Refused, approve};
pub use direct::{DirectGoal, DirectProposal, Permit};
pub use execution::{carry_out, execute};
pub use goals::fence::FenceGoal;
pub use goals::file::{FileGoal, FilePlan};
pub use goals::operation::OperationGoal;
pub use goals::removal::RemovalGoal;
pub use goals::repair::RepairGoal;
pub use goals::{Finished, Initiator};
pub use guards::{Consent, Question, Refusal};
pub use planning::{Goal, Proposal, plan};
pub use runner::Progress;
