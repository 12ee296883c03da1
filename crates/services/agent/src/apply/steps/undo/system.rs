//! Runs programs of the host while it is restored.

use std::process::Stdio;
use std::time::Duration;

use crate::apply::steps::context::Machine;
use crate::apply::subprocess;

/// Longer than systemd waits for a unit to stop.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Whether the program has succeeded in time.
pub(super) async fn run(machine: &Machine, name: &str, arguments: &[&str]) -> bool {
    let Some(program) = machine.find(name) else { return false };
    let mut command = tokio::process::Command::from(subprocess::command(&program, arguments));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    matches!(tokio::time::timeout(TIMEOUT, command.status()).await, Ok(Ok(status)) if status.success())
}

/// Succeeds on a host without systemd.
pub(in crate::apply) async fn systemctl(machine: &Machine, arguments: &[&str]) -> bool {
    !machine.has_systemd() || run(machine, "systemctl", arguments).await
}
