//! Stores the record of the node's data, and compares the disks with it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::data::{DataProblem, DataReport, DataState, LastingData};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::appearance::Appearance;
use super::guards::{Guards, WAITING, units_of};
use super::place::{Finding, Place};
use super::record::Record;
use crate::apply::steps::context::Machine;
use crate::apply::steps::systemd;
use crate::node::records::{self, Loss};

/// Work on the disks that takes longer makes the data unknown.
const HUNG_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(in crate::apply) struct DataObserver {
    pub(super) machine: Machine,
    file: PathBuf,
    /// The script of the guards.
    pub(super) script: PathBuf,
    /// Held by the one thread that may wait for disks.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Held while the record and the guards are written.
    writing: Mutex<()>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    record: Arc<Record>,
    /// `None` before the first check.
    problems: Option<Vec<DataProblem>>,
    /// How the places looked before a check that has found all of them, and the record of that time.
    when_present: Option<(Appearance, Arc<Record>)>,
    busy_since: Option<Instant>,
}

impl DataObserver {
    /// A damaged record leaves the guards as they are, until the next `up` brings the owner's copy.
    pub(in crate::apply) fn open(machine: Machine, folder: &Path) -> Arc<Self> {
        let file = folder.join("data.json");
        let record = records::read_or_set_aside(&file, Loss::Other).ok().flatten().unwrap_or_default();
        Arc::new(Self {
            machine,
            file,
            script: folder.join("require-data.sh"),
            turn: Arc::default(),
            writing: Mutex::default(),
            state: Mutex::new(State { record: Arc::new(record), ..State::default() }),
        })
    }

    pub(super) fn record(&self) -> Arc<Record> {
        Arc::clone(&self.state.lock().record)
    }

    pub(in crate::apply) fn declared(&self) -> Vec<LastingData> {
        self.record().declared.clone()
    }

    /// Changes the record, and makes the guards match it. Blocks.
    pub(super) fn update(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let _writing = self.writing.lock();
        let before = self.record();
        let mut record = Record::clone(&before);
        change(&mut record);
        Guards::of(&self.machine, &record, &self.script).install()?;
        if record != *before {
            records::write(&self.file, &record)?;
            self.state.lock().record = Arc::new(record);
        }
        Ok(())
    }

    /// Runs work that may wait for a disk for ever. `None` if it has not ended in time.
    pub(super) async fn on_disks<T: Send + 'static>(
        self: &Arc<Self>,
        limit: Duration,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let observer = Arc::clone(self);
        let result = async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            let (sender, receiver) = oneshot::channel();
            let thread = std::thread::Builder::new().name("data".to_owned()).spawn(move || {
                observer.state.lock().busy_since = Some(Instant::now());
                let result = work(&observer);
                observer.state.lock().busy_since = None;
                drop(turn);
                sender.send(result).ok();
            });
            thread.ok()?;
            receiver.await.ok()
        };
        tokio::time::timeout(limit, result).await.ok().flatten()
    }

    /// Examines all places, and mounts the disks of the chosen ones. Blocks.
    pub(super) fn check(&self, mounts: impl Fn(&Place) -> bool) -> Vec<DataProblem> {
        let mut problems = Vec::new();
        for place in self.record().places() {
            let found = if mounts(&place) { place.mount(&self.machine) } else { place.examine(&self.machine) };
            problems.extend(place.problem(&self.machine, &found));

            // Software may create its folder long after the configuration.
            let is_new = |it: &muster_types::PlaceIdentity| !it.has_folder && it.mount == found.identity.mount;
            if found.state == DataState::Present
                && found.identity.has_folder
                && place.recorded.as_ref().is_some_and(is_new)
                && let Err(error) = self.update(|record| record.set(&place, found.identity))
            {
                tracing::warn!(%error, "cannot record a new folder of data");
            }
        }
        self.state.lock().problems = Some(problems.clone());
        problems
    }

    /// The same without mounting, unless all data was present and nothing has changed since. Blocks.
    pub(super) fn check_if_changed(&self) {
        let record = self.record();
        let now = Appearance::of(&record.places());
        let (problems, earlier) = {
            let state = self.state.lock();
            (state.problems.as_ref().map(Vec::len), state.when_present.clone())
        };
        let is_same = |(then, its_record): (Appearance, Arc<Record>)| {
            Arc::ptr_eq(&its_record, &record) && now.as_ref().is_some_and(|now| then.is_still(now))
        };
        if problems != Some(0) || !earlier.is_some_and(is_same) {
            let is_present = self.check(|_| false).is_empty();
            self.state.lock().when_present = now.filter(|_| is_present).map(|now| (now, record));
        }
    }

    pub(super) fn is_hung(&self) -> bool {
        self.state.lock().busy_since.is_some_and(|since| since.elapsed() > HUNG_AFTER)
    }

    /// The result of the last check.
    pub(super) fn report(&self) -> DataReport {
        let record = self.record();
        let known = self.state.lock().problems.clone();
        let problems = known.filter(|_| !self.is_hung() && !record.declared.is_empty()).unwrap_or_else(|| {
            record.places().iter().filter_map(|place| place.problem(&self.machine, &Finding::unknown())).collect()
        });
        DataReport { declared: record.declared.clone(), problems, identity: None }
    }

    pub(super) fn waiting_units(&self) -> Vec<String> {
        let entries = fs_err::read_dir(self.machine.inside(WAITING)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    /// Starts the waiting units whose data has none of these problems. Blocks until systemd has the jobs.
    pub(super) fn start_waiting_units(&self, problems: &[DataProblem]) {
        let record = self.record();
        let mut starting = Vec::new();
        for unit in self.waiting_units() {
            let template = unit.split_once('@').map(|(name, _)| format!("{name}@.service"));
            let is_it = |name: &String| *name == unit || Some(name) == template.as_ref();
            let used: Vec<_> =
                record.declared.iter().filter(|data| units_of(&self.machine, data).iter().any(is_it)).collect();
            if problems.iter().all(|problem| used.iter().all(|data| data.key != problem.key)) {
                let has_waited = fs_err::remove_file(self.machine.inside(WAITING).join(&unit)).is_ok();
                starting.extend((has_waited && !used.is_empty()).then_some(unit));
            }
        }
        if starting.is_empty() {
            return;
        }
        let units: Vec<&str> = starting.iter().map(String::as_str).collect();
        systemd::ask(&self.machine, &[&["reset-failed", "--"], &units[..]].concat()).ok();
        // systemd keeps the order only among the jobs that it has, so the units that others follow must be among the first.
        let mut ordered = units.clone();
        ordered.sort_by_cached_key(|unit| self.predecessors(unit, &units, units.len()));
        if let Err(error) = systemd::ask(&self.machine, &[&["start", "--no-block", "--"], &ordered[..]].concat()) {
            tracing::warn!(error = error.one_line(), "cannot start the units whose data is back");
        }
    }

    /// The length of the longest chain of these units that has to start before one of them.
    fn predecessors(&self, unit: &str, units: &[&str], depth_max: usize) -> usize {
        if depth_max <= 1 {
            return 0;
        }
        let after =
            systemd::ask(&self.machine, &["show", "--value", "--property=After", "--", unit]).unwrap_or_default();
        let earlier = after.split_whitespace().filter(|other| units.contains(other));
        earlier.map(|other| 1 + self.predecessors(other, units, depth_max - 1)).max().unwrap_or(0)
    }
}
