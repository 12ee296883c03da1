//! Starts the services that no step starts: the daemons of new packages, and those that were running when the node was
//! configured but have stopped. Also waits for systemd to start the node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_api::StepOutcome;
use muster_cloudinit::{Execution, Purpose, Step, StepKind, UnitState};

use super::limit::format_duration;
use super::steps::kinds::software::packages::daemons;
use super::steps::services::{self, is_starting};
use super::steps::systemd::{self, Rest};
use super::steps::{StepError, undo};
use crate::apply::step_runner::{Mode, Worker};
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
    /// The position of the first step that may need the daemons of packages.
    pub(super) fn first_user_of_daemons(&self) -> usize {
        let steps = &self.document.steps;
        let user = steps.iter().position(|step| matches!(step.purpose(), Purpose::Command | Purpose::Service));
        user.unwrap_or(steps.len())
    }

    /// Whether a step from this position up to that one has yet to write something in `/etc`.
    fn awaits_settings(&self, after: usize) -> bool {
        let is_due_setting = |step: &Step| {
            !installs(step)
                && step.effects().iter().filter_map(|effect| effect.item.path()).any(|path| path.starts_with("/etc/"))
                && self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).is_none())
        };
        self.document.steps[..self.first_user_of_daemons()].iter().skip(after).any(is_due_setting)
    }

    /// Runs before each step that is not skipped.
    pub(super) fn hold_new_daemons(&self, index: usize) -> Result<(), StepError> {
        if installs(&self.document.steps[index]) && self.awaits_settings(index) {
            daemons::hold(&self.shared.machine, &self.document.steps)?;
        }
        Ok(())
    }

    /// Also starts those of an earlier run that was killed, has failed, or was only a stage. A revert leaves them to the next run.
    pub(super) async fn start_new_daemons(&self) {
        let machine = &self.shared.machine;
        if !daemons::is_holding(machine) || self.mode == Mode::Boot || self.run.is_return || self.awaits_settings(0) {
            return;
        }
        match daemons::start(machine).await {
            Ok(failed) => {
                for unit in failed {
                    self.run.warn(format!("{unit} of a new package does not start; see `journalctl -u {unit}`"));
                }
            }
            Err(error) => self.run.warn(format!("the daemons of new packages may not run: {}", error.one_line())),
        }
    }

    /// systemd tests the conditions of a unit only when it is started, and the steps may have fulfilled them.
    pub(super) async fn retry_conditions(&self) {
        if self.run.changed() == 0 {
            return;
        }
        let machine = systemd::with_current_units(&self.shared.machine, &self.document.steps);
        for step in &self.document.steps {
            if let StepKind::Unit(unit) = &step.kind
                && unit.state == UnitState::Running
                && !unit.is_template()
                && systemd::status(&machine, &unit.name)
                    .is_ok_and(|found| found.live.rest == Some(Rest::UnmetCondition))
            {
                // Its health check reports a failure.
                undo::systemctl(&machine, &["start", "--", &unit.name]).await;
            }
        }
    }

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

fn installs(step: &Step) -> bool {
    matches!(step.execution(), Execution::PackageManager(_))
}

/// Runs on a separate thread, so that the agent can answer requests meanwhile.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::task::spawn_blocking(work)
        .await
        .inspect_err(|error| tracing::error!(%error, "cannot check the services"))
        .ok()
}
