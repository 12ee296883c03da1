//! Carries out the orders that the driver in [`crate::rollout`] gives to the tasks of nodes.

mod certificates;
pub(super) mod edit;
pub(super) mod final_check;
pub(super) mod finish;
pub(super) mod first_run;
pub(super) mod held;
mod objections;
pub(super) mod peers;
mod restore;
pub(super) mod together;
