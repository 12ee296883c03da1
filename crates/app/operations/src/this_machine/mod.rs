//! Operations that concern this machine, its network and its plug-ins, and need no cluster.

pub mod discovery;
pub mod doctor;
pub mod links;
pub mod move_state;
pub mod plugin_test;
