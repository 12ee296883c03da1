//! Stops units whose disk has gone, mounts a disk that returns, and starts the units again.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::data::{DataProblem, DataState};

use super::guards::{WAITING, units_of};
use super::observer::DataObserver;
use super::place::{Place, SCRIPT_SECONDS};
use crate::apply::steps::systemd;

/// How often the table of mounts is read. The disks are examined only after a change, or while data is missing.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_WHILE_MISSING: Duration = Duration::from_secs(10);

impl DataObserver {
    /// `is_busy`: whether a document is being applied, which may mount disks anew.
    pub(super) async fn watch(self: Arc<Self>, is_busy: impl Fn() -> bool) -> Result<(), Infallible> {
        let mut problems: Option<Vec<DataProblem>> = None;
        let mut seen = None;
        let mut checked_at = Instant::now();
        loop {
            if self.record().is_complete && !is_busy() {
                let devices = fs_err::metadata("/dev").and_then(|folder| folder.modified()).ok();
                let now = Some((fs_err::read("/proc/self/mounts").ok(), devices, self.waiting_units()));
                let is_missing = problems.as_ref().is_none_or(|problems| !problems.is_empty());
                if now != seen || is_missing && checked_at.elapsed() >= INTERVAL_WHILE_MISSING {
                    let before = problems.clone();
                    let react = move |observer: &Self| observer.react(before.as_deref());
                    problems = self.on_disks(Duration::from_secs(SCRIPT_SECONDS), react).await;
                    seen = now;
                    checked_at = Instant::now();
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// `before`: the last result, if there is one.
    fn react(&self, before: Option<&[DataProblem]>) -> Vec<DataProblem> {
        let former = |path: &str| before?.iter().find(|problem| problem.path == path).map(|problem| problem.state);
        // A disk that somebody has unmounted stays so.
        let has_returned = |place: &Place| match former(&place.path) {
            Some(state) => matches!(state, DataState::Detached | DataState::Different),
            None => before.is_none() && !self.waiting_units().is_empty() && self.has_failed_mount(place),
        };
        let problems = self.check(has_returned);

        let record = self.record();
        for problem in problems.iter().filter(|problem| former(&problem.path) != Some(problem.state)) {
            let is_recorded = record.identity.of_path(&problem.path).is_some_and(|it| !it.is_unused());
            if is_recorded && matches!(problem.state, DataState::Detached | DataState::Unmounted | DataState::Different)
            {
                tracing::warn!(problem.cause, "the units that use this data wait for it");
                let data = record.declared.iter().filter(|data| data.key == problem.key);
                data.flat_map(|data| units_of(&self.machine, data)).for_each(|unit| self.hold(&unit));
            }
        }
        self.start_waiting_units(&problems);
        problems
    }

    /// Whether the boot could not mount the disk, which may have appeared before the agent's first look.
    fn has_failed_mount(&self, place: &Place) -> bool {
        let mount = place.recorded.as_ref().filter(|it| it.has_own_mount());
        mount.is_some_and(|it| !self.has_been_active(&it.mount))
    }

    fn has_been_active(&self, unit: &str) -> bool {
        let arguments = ["show", "--value", "--property=ActiveEnterTimestampMonotonic", "--", unit];
        !systemd::ask(&self.machine, &arguments).is_ok_and(|time| time.trim() == "0")
    }

    /// Stops a unit that would write below the mount point, and notes that it has to start again.
    fn hold(&self, unit: &str) {
        let Ok(status) = systemd::status(&self.machine, unit) else { return };
        // A unit that requires the mount, or has its working folder there, has failed before its guard could run.
        let skipped = status.enabled.iter().filter(|unit| !self.has_been_active(unit));
        let folder = self.machine.inside(WAITING);
        for unit in status.active.iter().chain(skipped) {
            if let Err(error) = fs_err::create_dir_all(&folder).and_then(|()| fs_err::write(folder.join(unit), "")) {
                tracing::warn!(%error, "cannot note that a unit waits for its data");
            }
        }
        for unit in &status.active {
            if let Err(error) = systemd::ask(&self.machine, &["stop", "--no-block", "--", unit]) {
                tracing::warn!(error = error.one_line(), unit, "cannot stop a unit whose data is gone");
            }
        }
    }
}
