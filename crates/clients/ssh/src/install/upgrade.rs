//! Keeps an installation from replacing a newer program on a host.

use super::PROGRAM;

/// A command that prints nothing if the host has no program that runs.
pub(super) fn print_installed_release() -> String {
    format!("{{ {PROGRAM} --version 2>/dev/null || :; }}")
}

/// `installed` is the output of that command, such as `muster 1.2.0`.
pub(super) fn would_downgrade(installed: &str) -> bool {
    installed.split_whitespace().nth(1).is_some_and(muster_types::upgrade::is_newer)
}
