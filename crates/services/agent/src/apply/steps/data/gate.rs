//! Ends a run before it writes where data is missing, and records the data after a run that has succeeded.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use muster_api::data::{Acceptance, DATA_PART, DataProblem, DataState};
use muster_cloudinit::{Mount, Purpose, Step, StepKind};

use super::Gate;
use super::ids::{self, Owners, Restoration};
use super::observer::DataObserver;
use super::place::{Place, SCRIPT_SECONDS};
use crate::apply::journal::StepDetails;
use crate::apply::limit::Limit;
use crate::apply::progress::Failure;
use crate::apply::removal::List;
use crate::apply::step_runner::{Mode, Stop, Worker};
use crate::apply::steps::context::blocking;
use crate::apply::steps::undo::fstab::device_path;
use crate::apply::steps::{Context, StepError};
use crate::apply::subprocess::StepLog;
use crate::resources::backups::remove_leftovers;

impl Worker {
    /// Gives the units of the document their guards. After a boot, those alone protect the data.
    pub(in crate::apply) async fn declare_data(&self) -> Result<Gate, Stop> {
        let observer = Arc::clone(&self.shared.data);
        // The removals report a list that cannot be read. Without its origins, the guards stay as they are.
        let list = List::read(&self.shared.folder).ok().filter(|list| !list.lacks_origins());
        let Some(origins) = list.map(List::into_origins) else { return Ok(Gate::default()) };
        if self.mode == Mode::Boot
            || origins.data.is_empty() && !observer.script.exists() && observer.record().declared.is_empty()
        {
            return Ok(Gate::default());
        }

        let acceptance = origins.accepts_data.filter(|_| !origins.is_earlier);
        let disks = self.document.steps.iter().filter_map(mount_of).filter(|mount| is_disk(mount));
        let disks = disks.map(|mount| mount.point.trim_end_matches('/').to_owned()).collect();
        let declare = move || observer.update(|record| record.declare(&origins, disks)).map_err(StepError::Journal);
        blocking(declare).await.map_err(|error| self.fail_for_data(error.one_line()))?;

        let record = self.shared.data.record();
        let restores_ids = !record.is_complete && !record.identity.users.is_empty();
        Ok(Gate { unchecked: record.places(), acceptance, restores_ids, early_mounts: BTreeSet::new() })
    }

    /// Runs before the step at `next`, and after the last one. A place is checked as soon as its mounts have run.
    pub(in crate::apply) async fn pass_gate(&mut self, gate: &mut Gate, next: usize) -> Result<(), Stop> {
        let purpose = self.document.steps.get(next).map(Step::purpose);
        // Boot commands may unlock or format the disks.
        if purpose == Some(Purpose::BootCommand) {
            return Ok(());
        }
        let may_run_software = !matches!(purpose, Some(Purpose::File | Purpose::Mount | Purpose::Setting));

        let mut due = Vec::new();
        for place in std::mem::take(&mut gate.unchecked) {
            let mut waits = false;
            for index in self.mounts_of(&place, next) {
                // `filesystems` may follow the packages, which have to find existing data.
                let is_known_disk =
                    place.recorded.is_some() && mount_of(&self.document.steps[index]).is_some_and(is_disk);
                if index >= next && may_run_software && is_known_disk && gate.early_mounts.insert(index) {
                    self.step(index).await?;
                }
                waits |= !gate.early_mounts.contains(&index) || self.late_mounts.contains(&index);
            }
            if waits { gate.unchecked.push(place) } else { due.push(place) }
        }
        if !due.is_empty() {
            let acceptance = gate.acceptance;
            self.on_disks(move |observer| observer.require(&due, acceptance)).await?;
        }
        if may_run_software && std::mem::take(&mut gate.restores_ids) {
            self.restore_ids(gate.acceptance).await?;
        }
        Ok(())
    }

    /// The positions of the mounts at or above a place that have yet to run.
    fn mounts_of(&self, place: &Place, next: usize) -> Vec<usize> {
        // The path may be a link to its disk.
        let paths = || place.recorded.iter().map(|it| &it.mount).chain([&place.path]);
        let holds_it = |mount: &Mount| paths().any(|path| Path::new(path).starts_with(&mount.point));
        let pending =
            self.late_mounts.iter().copied().filter(|index| *index < next).chain(next..self.document.steps.len());
        pending.filter(|index| mount_of(&self.document.steps[*index]).is_some_and(holds_it)).collect()
    }

    pub(in crate::apply) async fn record_data(&self) -> Result<(), Stop> {
        if let Err(error) = remove_leftovers(&self.shared.machine.inside("/")) {
            self.run.warn(format!("files of its former backups remain: {error}"));
        }
        if self.mode == Mode::Boot || self.shared.data.record().declared.is_empty() {
            return Ok(());
        }
        self.on_disks(DataObserver::complete).await
    }

    async fn restore_ids(&self, acceptance: Option<Acceptance>) -> Result<(), Stop> {
        let machine = &self.shared.machine;
        let failed = |error: StepError| self.fail_for_data(error.one_line());
        let find = |observer: &DataObserver| {
            let owners = Owners::find(&observer.machine, &observer.record().places());
            owners.ok_or_else(|| "cannot find out who owns the data".to_owned())
        };
        let owners = self.on_disks(find).await?;
        let record = self.shared.data.record();
        let plan = Restoration::plan(machine, &record.identity, &owners, &self.document.steps).map_err(failed)?;

        let harmful: Vec<&str> = plan.conflicts.iter().filter(|it| it.owns_files).map(|it| it.text.as_str()).collect();
        if !harmful.is_empty() && acceptance.is_none() {
            return Err(self.fail_for_data(format!(
                "files of the data have other owners than before: {} (hint: restore these ids with usermod and groupmod, and \
                 run `muster up`; or correct the files with chown, and run `muster node accept-data {}`)",
                harmful.join("; "),
                machine.node()
            )));
        }
        for conflict in &plan.conflicts {
            self.run.warn(conflict.text.clone());
        }

        let Some(step) = self.document.steps.first() else { return Ok(()) };
        let index = self.run.add("former ids");
        self.run.started(index);
        let writer = self.shared.logs.writer("former ids").map_err(StepError::Log).map_err(failed)?;
        let mut context = Context {
            machine,
            step,
            log: &mut StepLog::new(writer, Arc::clone(&self.run), index),
            scratch: &self.shared.scratch,
            limit: Limit::new(Duration::from_mins(10), self.run.replaced().clone()),
            memo: StepDetails::default(),
            interrupted: false,
            left_over: false,
            may_hide_files: false,
            spares_edits: false,
            before_change: &|_| Ok(()),
            is_approved: &|_| false,
            running: &mut |_| Ok(()),
            note: &mut |_| Ok(()),
        };
        let applied = plan.apply(&mut context).await;
        self.run.ended(index, muster_api::StepOutcome::Done, 0, None);
        applied.map_err(failed)
    }

    async fn on_disks<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DataObserver) -> Result<T, String> + Send + 'static,
    ) -> Result<T, Stop> {
        let working = self.shared.data.on_disks(Duration::from_secs(SCRIPT_SECONDS * 2), work);
        let result = self.run.replaced().run_until_cancelled(working).await.ok_or(Stop)?;
        let result = result.unwrap_or_else(|| Err("a disk of the node's data does not answer".to_owned()));
        result.map_err(|message| self.fail_for_data(message))
    }

    fn fail_for_data(&self, message: String) -> Stop {
        let index = self.run.add(DATA_PART);
        self.run.started(index);
        self.run.failed(index, 0, Failure { exit_code: None, message, last_lines: Vec::new() });
        Stop
    }
}

impl DataObserver {
    fn require(&self, places: &[Place], acceptance: Option<Acceptance>) -> Result<(), String> {
        for place in places {
            match (place.problem(&self.machine, &place.mount(&self.machine)), acceptance) {
                (None, _) => {}
                (Some(problem), None) => return Err(describe(&problem)),
                (Some(_), Some(acceptance)) => self.accept(place, acceptance)?,
            }
        }
        // Later steps may need them.
        if self.record().is_complete && !self.waiting_units().is_empty() {
            self.start_waiting_units(&self.check(|_| false));
        }
        Ok(())
    }

    fn accept(&self, former: &Place, acceptance: Acceptance) -> Result<(), String> {
        let place = Place { recorded: None, ..former.clone() };
        let found = place.examine(&self.machine);
        if let Some(problem) = place.problem(&self.machine, &found) {
            return Err(describe(&problem));
        }
        let had_folder = former.recorded.as_ref().is_some_and(|it| it.has_folder);
        if acceptance == Acceptance::Moved && had_folder && !place.has_files(&self.machine) {
            return Err(format!(
                "{} has no files (hint: copy the data there first; to start without it, add `--allow-destroy={}`)",
                place.path,
                self.machine.node()
            ));
        }
        self.update(|record| record.set(&place, found.identity)).map_err(|error| error.to_string())
    }

    /// Records the places that are present, and the ids of the accounts.
    fn complete(&self) -> Result<(), String> {
        let mut present = Vec::new();
        for place in self.record().places() {
            let found = place.examine(&self.machine);
            if found.state == DataState::Present {
                present.push((place, found.identity));
            } else if let Some(problem) = place.problem(&self.machine, &found) {
                return Err(describe(&problem));
            }
        }
        let accounts = ids::current(&self.machine).map_err(|error| error.one_line())?;
        let recorded = self.update(|record| {
            for (place, identity) in present {
                record.set(&place, identity);
            }
            record.identity.users = accounts.users;
            record.identity.groups = accounts.groups;
            record.is_complete = true;
        });
        recorded.map_err(|error| error.to_string())
    }
}

fn describe(problem: &DataProblem) -> String {
    format!("{} (hint: {})", problem.cause, problem.remedy)
}

fn mount_of(step: &Step) -> Option<&Mount> {
    if let StepKind::Mount(mount) = &step.kind { Some(mount) } else { None }
}

fn is_disk(mount: &Mount) -> bool {
    device_path(&mount.device).starts_with("/dev/")
}
