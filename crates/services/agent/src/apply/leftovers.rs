//! Ends processes of a node's configuration that were left running when the agent was killed.

use std::time::Duration;

use muster_cloudinit::Execution;
use muster_stdx::Backoff;

use crate::apply::step_runner::Worker;

/// Time that processes of a crashed agent have to end.
const LEFTOVER_WAIT: Duration = Duration::from_secs(2);
/// Time that package installations of a crashed agent have to finish.
const PACKAGES_WAIT: Duration = Duration::from_mins(10);

impl Worker {
    /// Kills what a killed agent has left running. Package installations are allowed to finish: killing dpkg would leave
    /// broken packages.
    pub(super) async fn end_leftovers(&self) {
        let left = self.shared.facts(|facts| {
            let here = facts.running.iter().filter(|started| started.boot == self.shared.boot_id);
            let processes = here.filter_map(|started| Some((started.process?, started.id.clone())));
            processes.collect::<std::collections::BTreeMap<_, _>>()
        });
        for ((process, ticks), id) in left {
            if self.installs(&id) && muster_sys::process::is_alive(process, ticks) {
                self.run.warn(format!("{id}: waiting for an installation that was started before the agent restarted"));
                wait_for(process, ticks, PACKAGES_WAIT, || {}).await;
            }
            wait_for(process, ticks, LEFTOVER_WAIT, || {
                if let Err(error) = muster_sys::session::kill_group(process) {
                    tracing::warn!(%error, "cannot kill a process that a killed agent has left");
                }
            })
            .await;
        }
    }

    fn installs(&self, id: &str) -> bool {
        let step = self.document.steps.iter().find(|step| step.id.as_str() == id);
        step.is_some_and(|step| matches!(step.execution(), Execution::PackageManager(_)))
    }
}

/// Waits for a process to end, and calls `meanwhile` each time that it is still running.
async fn wait_for(process: u32, ticks: u64, limit: Duration, meanwhile: impl Fn()) {
    let mut backoff = Backoff::from_millis(1, 100).within(limit);
    // It is not a child process, so there is no event when it ends.
    while muster_sys::process::is_alive(process, ticks) {
        meanwhile();
        if !backoff.wait().await {
            return;
        }
    }
}
