//! Lets recipes and validators judge the change of a node, in the plan and again in the run; see
//! `docs/decisions/0112-recipes-take-part-in-the-plan.md`.

pub(crate) mod checked_change;
pub(crate) mod examination;
pub(crate) mod finding;
pub(crate) mod recorded_vars;
mod script;
pub(crate) mod sets;
pub(crate) mod stages;
pub(super) mod survey;
pub(crate) mod together;

pub(crate) use script::revert_script;
