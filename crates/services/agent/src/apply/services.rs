//! Starts the services that no step starts: the daemons of new packages, and those that were running when the node was
//! configured but have stopped. Also waits for systemd to start the node.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use muster_api::StepOutcome;
use muster_cloudinit::{Execution, Purpose, Step, StepKind};

use super::Applier;
use super::limit::format_duration;
use super::removal::List;
use super::steps::StepError;
use super::steps::kinds::software::packages::daemons::{self, DueSettings};
use super::steps::kinds::unit::conditions;
use super::steps::services::{self, is_starting};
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

impl Applier {
    /// The ids, of a declared unit and its parts, that systemd may skip for their conditions.
    pub(crate) fn resting_units(&self, unit: &str) -> BTreeSet<String> {
        conditions::resting(&self.shared.machine, unit)
    }
}

impl Worker {
    /// The position of the first step from this one on that may need the daemons of packages.
    fn next_user_of_daemons(&self, from: usize) -> usize {
        from + self.document.steps[from..].iter().take_while(|step| !uses_daemons(step)).count()
    }

    /// The paths in `/etc` that these steps have yet to write, in their order.
    fn due_settings(&self, range: Range<usize>) -> Vec<String> {
        let mut paths = Vec::new();
        for step in self.document.steps[range].iter().filter(|step| !installs(step) && !uses_daemons(step)) {
            if self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).is_none()) {
                paths.extend(step.effects().iter().filter_map(|effect| effect.item.path()).map(str::to_owned));
            }
        }
        paths.retain(|path| path.starts_with("/etc/"));
        paths
    }

    /// Runs before each step that is not skipped.
    pub(super) fn hold_new_daemons(&self, index: usize) -> Result<(), StepError> {
        let steps = &self.document.steps;
        if !installs(&steps[index]) {
            return Ok(());
        }
        let user = self.next_user_of_daemons(index);
        let early = self.due_settings(index..user);
        let mut paths = BTreeSet::from_iter(self.due_settings(user..steps.len()));
        let last_early = early.iter().rfind(|path| !paths.contains(*path)).cloned();
        paths.extend(early);
        if paths.is_empty() {
            return Ok(());
        }
        daemons::hold(&self.shared.machine, steps, &DueSettings { paths, last_early })
    }

    /// Runs before each step, and after the last one. Also starts the daemons of an earlier run that was killed, has failed, or
    /// was only a stage. A revert leaves them to the next run.
    pub(super) async fn start_new_daemons(&self, next: usize) {
        let steps = &self.document.steps;
        let follows_user = steps[..next].last().is_some_and(uses_daemons);
        let are_needed = steps.get(next).is_none_or(|step| uses_daemons(step) && !follows_user);
        if are_needed
            && self.mode != Mode::Boot
            && !self.run.is_return
            && daemons::is_holding(&self.shared.machine)
            && self.due_settings(0..next).is_empty()
        {
            self.release_daemons(next).await;
        }
    }

    /// A package may have failed because it needs a held daemon. Writes the settings of the held daemons, and starts them.
    /// Returns whether another attempt at the step may help.
    pub(super) async fn start_daemons_for(&self, failed: usize) -> bool {
        let steps = &self.document.steps;
        let awaited = daemons::awaited_by_held(&self.shared.machine).unwrap_or_default();
        if !installs(&steps[failed]) || awaited.is_empty() {
            return false;
        }
        // A stage leaves out the files that no validator has seen yet.
        let Ok(left_out) = List::read(&self.shared.folder).map(List::into_held_steps) else { return false };
        for (index, step) in steps.iter().enumerate().take(self.next_user_of_daemons(failed)).skip(failed) {
            if matches!(step.purpose(), Purpose::File | Purpose::Folder)
                && !left_out.contains(step.id.as_str())
                && self.due_settings(index..index + 1).iter().any(|path| awaited.contains(path))
            {
                self.try_early(index).await;
            }
        }
        self.run.warn(format!("{}: trying again with the daemons of the new packages running", steps[failed].id));
        self.release_daemons(failed).await;
        true
    }

    async fn release_daemons(&self, next: usize) {
        let due = BTreeSet::from_iter(self.due_settings(next..self.document.steps.len()));
        match daemons::start(&self.shared.machine, &due).await {
            Ok(failed) => {
                for unit in failed {
                    self.run.warn(format!("{unit} of a new package does not start; see `journalctl -u {unit}`"));
                }
            }
            Err(error) => self.run.warn(format!("the daemons of new packages may not run: {}", error.one_line())),
        }
    }

    /// The steps may have fulfilled the conditions of units that systemd has skipped.
    pub(super) async fn retry_conditions(&self) {
        let machine = &self.shared.machine;
        let has_changed = self.run.changed() > 0;
        for step in &self.document.steps {
            let StepKind::Unit(unit) = &step.kind else { continue };
            let retried = if has_changed { conditions::retry(machine, unit).await } else { Ok(()) };
            if let Err(error) = retried.and_then(|()| conditions::note_late_start(machine, unit)) {
                self.run.warn(format!("{}: {}", step.id, error.one_line()));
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

fn uses_daemons(step: &Step) -> bool {
    matches!(step.purpose(), Purpose::Command | Purpose::Service)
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
