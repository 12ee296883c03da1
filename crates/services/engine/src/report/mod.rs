//! Builds reports for users: status, drift, explanations.

pub(crate) mod causes;
mod conditions;
mod copy_diff;
pub(crate) mod drift;
pub(crate) mod explain;
pub(crate) mod file_changes;
pub(crate) mod file_diff;
pub(crate) mod last_run;
pub mod literal_secrets;
pub mod machine;
mod node_diff;
pub(crate) mod status;
