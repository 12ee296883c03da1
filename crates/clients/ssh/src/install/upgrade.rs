//! Keeps an installation from replacing a newer program on a host, and keeps an older agent for the case that the new one fails.

use muster_api::BOOTSTRAP_FILE;
use muster_api::upgrade::script;
use muster_types::upgrade::{is_newer, is_older};

use super::PROGRAM;
use crate::{Session, SshError};

/// A command that prints nothing if the host has no program that runs.
pub(super) fn print_installed_release() -> String {
    format!("{{ {PROGRAM} --version 2>/dev/null || :; }}")
}

/// Returns whether this program may replace the installed one. `installed` is the output of that command, such as `muster 1.2.0`.
pub(super) async fn prepare(session: &Session, installed: &str) -> Result<bool, SshError> {
    let Some(release) = installed.split_whitespace().nth(1) else { return Ok(true) };
    if is_older(release) {
        session.run(&format!("[ -e {BOOTSTRAP_FILE} ] || exit 0\n{}", script("keep_installed_agent"))).await?.text()?;
    }
    Ok(!is_newer(release))
}
