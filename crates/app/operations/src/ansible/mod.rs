//! Describes clusters for Ansible and for `ssh`, and runs playbooks through the agents.

pub mod inventory;
pub mod play;
mod project;
