//! Recognises what earlier releases have made of a cluster file, so that an upgrade replaces no machine and disturbs none.
//!
//! These parts run later than the conversion of the state: each needs the compiled file, and what nodes, providers or backups report.

pub(crate) mod edition;
pub(crate) mod internal_ports;
mod machine_hashes;
mod readable_files;
pub(crate) mod stored_file;
pub(crate) mod template_results;
mod template_rules;

pub(crate) use machine_hashes::Blocks;
pub use template_rules::former_commands;
