//! Waits for systemd to start the node, and restarts services that were running when the node was configured but have
//! stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_api::StepOutcome;

use super::limit::format_duration;
use super::steps::services::{self, is_starting};
use crate::apply::step_runner::Worker;
use crate::apply::subprocess::StepLog;

/// The name of the step in progress reports; it is not part of the document.
const STEP: &str = "services";
/// Time that systemd has to start the node. Units that are not running by then are left to systemd.
const START_WAIT: Duration = Duration::from_mins(2);

/// Result of waiting for systemd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waited {
    Started,
    /// Systemd is still starting units, or another document is to be applied.
    GivenUp,
}

impl Worker {
    /// Restarts services that were running when this document was last done but have stopped. While the node is booting,
    /// systemd may still start them itself.
    pub(super) async fn start_services(&self) {
        let missing = self.missing().await;
        if missing.is_empty() {
            return;
        }
        let missing = if !self.is_starting().await {
            missing
        } else if self.wait_for_system(&format!("{} not running yet", missing.join(", "))).await == Waited::Started {
            self.missing().await
        } else {
            return;
        };
        for service in missing {
            let shared = Arc::clone(&self.shared);
            let started = blocking(move || (services::start(&shared.machine, &service), service)).await;
            let Some((started, service)) = started else { continue };
            self.run.warn(match started {
                Ok(()) => format!("{service} was no longer running and has been started"),
                Err(error) => format!("{service} is no longer running and cannot be started: {error}"),
            });
        }
    }

    /// Commands of `runcmd` may use all services of the node. cloud-init, too, runs them after the boot is complete.
    pub(super) async fn wait_for_boot(&self) {
        if self.is_starting().await {
            self.wait_for_system("`runcmd` may need its services").await;
        }
    }

    async fn is_starting(&self) -> bool {
        let shared = Arc::clone(&self.shared);
        blocking(move || is_starting(&shared.machine)).await.unwrap_or(false)
    }

    async fn missing(&self) -> Vec<String> {
        let (shared, run) = (Arc::clone(&self.shared), Arc::clone(&self.run));
        blocking(move || shared.missing_services(run.hash())).await.unwrap_or_default()
    }

    /// Reports the wait as a step, so that users can see the reason.
    async fn wait_for_system(&self, reason: &str) -> Waited {
        let index = self.run.add(STEP);
        self.run.started(index);
        let text = format!("waiting for systemd to finish starting the node: {reason}");
        let written = self.shared.logs.writer(STEP);
        let written = written.and_then(|writer| StepLog::new(writer, Arc::clone(&self.run), index).line(&text));
        if let Err(error) = written {
            tracing::debug!(%error, "cannot write the reason for the wait to the log");
        }
        let begun = std::time::Instant::now();
        let waited = tokio::select! {
            // Cancelling this wait only ends the waiting program.
            ended = self.system_started() => if ended { Waited::Started } else { Waited::GivenUp },
            () = self.run.replaced().cancelled() => Waited::GivenUp,
            () = tokio::time::sleep(START_WAIT) => {
                let limit = format_duration(START_WAIT);
                self.run.warn(format!("systemd has not finished starting the node within {limit}; `systemctl list-jobs` shows what it is waiting for"));
                Waited::GivenUp
            }
        };
        self.run.ended(index, StepOutcome::Unchanged, super::progress::milliseconds(begun.elapsed()), None);
        waited
    }

    async fn system_started(&self) -> bool {
        let Some(systemctl) = self.shared.machine.systemctl() else { return false };
        // The caller has the limit.
        let waiting = systemctl.within(Duration::MAX).program(&["is-system-running", "--wait"]);
        waiting.run().await.is_ok()
    }

    pub(super) async fn services_before(&self) -> Option<BTreeSet<String>> {
        let shared = Arc::clone(&self.shared);
        blocking(move || services::running_before(&shared.machine)).await.flatten()
    }

    pub(super) async fn note_services(&self, before: Option<BTreeSet<String>>) {
        // A run without changes has started nothing.
        let before = before.filter(|_| self.run.changed() > 0);
        let (shared, run) = (Arc::clone(&self.shared), Arc::clone(&self.run));
        let noted =
            blocking(move || services::note(&shared.machine, &shared.services, run.hash(), before.as_ref())).await;
        if let Some(Err(error)) = noted {
            tracing::warn!(%error, "cannot store the list of running services");
        }
    }
}

/// Runs on a separate thread, so that the agent can answer requests meanwhile.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::task::spawn_blocking(work)
        .await
        .inspect_err(|error| tracing::error!(%error, "cannot check the services"))
        .ok()
}
