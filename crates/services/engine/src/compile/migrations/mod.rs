//! Recognises what releases up to 0.3 have made of a cluster file, so that an upgrade replaces no machine.
//!
//! Neither part can run once when the state is converted: each needs the compiled file, and what nodes or providers report.

mod machine_hashes;
mod template_rules;

pub(super) use machine_hashes::Blocks;
pub(crate) use template_rules::keep_commands;
