//! Plans the changes to a cluster: compares the desired, observed and recorded state and returns an immutable plan.
//! Pure: no clock, no I/O; the same inputs give the same plan.

mod batch;
mod growth;
pub mod healing;
mod input;
mod match_machines;
mod order;
mod plan;
mod planner;
mod resource;
mod risk;
pub mod rollout;
mod text;
mod turns;

pub use batch::Batch;
pub use growth::Growth;
pub use input::{
    BackupPolicy, Begun, BegunAction, Change, DependencyChange, Desired, Facts, Health, Inputs, MachineState, Observed,
    Policy, Recorded,
};
pub use match_machines::{Assigned, Assignment, Extra, assign};
pub use order::levels;
pub use plan::{Action, PLAN_VERSION, Plan, Summary, Verb};
pub use planner::plan;
pub use resource::{CloudSummary, MachineCount, OpenPort, ResourceChange, ResourceVerb};
pub use risk::{Consent, Risk};
pub use rollout::GroupRollout;
pub use turns::{Ticket, Turn, TurnRules, Turns};
