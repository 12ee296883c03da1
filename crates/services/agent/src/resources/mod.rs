//! Processors, memory and volumes of the node: what it has, what it uses, and what the kernel has killed for lack of memory.

pub(crate) mod addresses;
pub(crate) mod backups;
pub(crate) mod boot;
pub(crate) mod facts;
mod hardware;
pub(crate) mod idle;
pub(crate) mod load;
pub(crate) mod machine;
pub(crate) mod memory_kills;
pub(crate) mod mounts;
pub mod port_filter;
pub(crate) mod reboot;
pub(crate) mod sshd_settings;
pub(crate) mod warnings;
