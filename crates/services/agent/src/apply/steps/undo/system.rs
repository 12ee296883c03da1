//! Runs programs of the host while it is restored.

use std::time::Duration;

use muster_program::Program;

use crate::apply::steps::context::Machine;
use crate::apply::subprocess;

/// Longer than systemd waits for a unit to stop.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Whether the program has succeeded in time. A mount may leave a daemon.
pub(super) async fn run(machine: &Machine, name: &str, arguments: &[&str]) -> bool {
    let Some(program) = machine.find(name) else { return false };
    let program = Program::new(subprocess::command(&program, arguments), TIMEOUT);
    program.without_output().leaving_background().run().await.is_ok_and(|finished| finished.is_success())
}

/// Succeeds on a host without systemd.
pub(in crate::apply) async fn systemctl(machine: &Machine, arguments: &[&str]) -> bool {
    match machine.systemctl() {
        Some(systemctl) => systemctl.call(arguments).await.is_ok(),
        None => !machine.has_systemd(),
    }
}
