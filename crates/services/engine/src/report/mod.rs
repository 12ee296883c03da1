//! Builds reports for users: status, drift, explanations.

pub(crate) mod causes;
mod conditions;
mod copy_diff;
pub(crate) mod drift;
pub(crate) mod explain;
pub(crate) mod file_changes;
pub(crate) mod file_diff;
mod hazards;
pub(crate) mod last_run;
pub mod literal_secrets;
pub(crate) mod lockouts;
mod login_files;
pub mod machine;
mod node_diff;
mod readable_files;
pub(crate) mod returning_access;
pub(crate) mod status;
