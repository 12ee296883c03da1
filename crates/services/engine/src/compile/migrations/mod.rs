//! Recognises what earlier releases have made of a cluster file, so that an upgrade replaces no machine and disturbs none.
//!
//! These parts run later than the conversion of the state: each needs the compiled file, and what nodes, providers or backups report.

pub(super) mod edition;
pub(super) mod internal_ports;
mod machine_hashes;
mod readable_files;
pub(super) mod stored_file;
mod template_rules;

pub(super) use machine_hashes::Blocks;
pub(crate) use template_rules::former_commands;
