//! Plans the changes to a cluster: compares the desired, observed and recorded state and returns an immutable plan.
//! Pure: no clock, no I/O; the same inputs give the same plan.

mod assign;
mod batch;
pub mod healing;
mod input;
mod order;
mod plan;
mod planner;
mod text;

pub use assign::{Assigned, Assignment, Extra, assign};
pub use batch::Batch;
pub use input::{
    Begun, BegunAction, Change, DependencyChange, Desired, Facts, Health, Inputs, MachineState, Observed, Policy,
    Recorded,
};
pub use order::levels;
pub use plan::{Action, PLAN_VERSION, Plan, Summary, Verb};
pub use planner::plan;
