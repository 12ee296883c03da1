//! Applies cloud-config documents to the node: in order, each step once, with a record that survives crashes and reboots.
//!
//! A document is applied step by step. The journal records which steps are done; the output of each step is kept in files.
//! The work runs in its own task, independent of clients. After a crash or a reboot it continues with the first step that
//! is not done. A command that was running then runs again, unless the machine was rebooted from within: in that case it is
//! assumed to have caused the reboot, and counts as done.
//!
//! Commands of `runcmd` run once. Those of `bootcmd` run once per boot, as in cloud-init. If the node reboots after its
//! document is done, mounts, the host name and files on a memory file system are restored as well.
//!
//! Reload steps depend on files: before one of these files is written, for whatever reason, the journal records that the
//! reload step has to run. It stays marked until it has run, even after failures and crashes.

mod commands;
mod error;
mod host_preview;
mod journal;
mod leftovers;
mod limit;
pub(crate) mod log;
mod plan;
mod preview;
mod progress;
mod removal;
mod request;
mod restore;
mod revocation;
pub(crate) mod routes;
mod services;
mod shell;
mod step_runner;
pub(crate) mod steps;
mod subprocess;
mod trial;

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use muster_api::{ConfigPhase, ConfigState, Kept, LogLine, Origins};
use muster_cloudinit::{CloudConfig, StepKind, parse_document};
use muster_stdx::{OnError, Supervisor, create_private_dir};
use muster_types::{Generation, NodeName};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

pub use error::{ApplyError, ApplyRefusal};
pub use host_preview::preview_host;
pub(crate) use removal::Generated;
pub use restore::restore_host;
pub use steps::undo::{Restored, SharedFiles};
pub(crate) use steps::{Declared, is_guarded_folder, make_folder};
pub(crate) use subprocess::run_briefly;

use crate::certificates::CertificateStore;
use crate::migrations;

use journal::{Done, Facts, Journal};
use log::Logs;
use progress::{EVENTS_MAX, Failure, Run, Slot};
use removal::{List, Transition};
use step_runner::{Mode, Worker};
use steps::data::observer::DataObserver;
use steps::{Machine, PowerDue};
use trial::stored::TrialStore;

use crate::resources::memory_kills::MemoryKills;

/// Maximum number of steps that are reported as drifted.
const DRIFTED_MAX: usize = 256;
/// The name of `Shared::scratch`.
const SCRATCH: &str = "shell";

/// The folders of the applier, and facts about the machine.
#[derive(Debug, Clone)]
pub struct ApplierConfig {
    /// Kept across reboots; created with mode 0700.
    pub state_dir: PathBuf,
    /// Normally `/`. Tests use another folder: files and users are created in it and programs are searched in it, while the
    /// host name, mounts and power state of the machine are not changed. Commands run on the machine itself.
    pub root: PathBuf,
    /// The value of `INSTANCE_ID` for commands.
    pub node: NodeName,
    /// Changes at every boot of the machine.
    pub boot_id: String,
    /// Whether the last boot ended with a reboot that a process on the machine requested.
    pub rebooted_from_inside: bool,
    pub memory_kills: MemoryKills,
}

/// A handle; all clones refer to the same applier.
#[derive(Debug, Clone)]
pub struct Applier {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    machine: Machine,
    logs: Logs,
    /// The folder of the whole agent.
    state_dir: PathBuf,
    /// Contains the journal and all other files of the applier.
    folder: PathBuf,
    /// Contains scripts, and the state that shells pass on to later ones.
    scratch: PathBuf,
    /// File with a scheduled reboot or shutdown.
    power: PathBuf,
    /// File with the services that were running when the document was done.
    services: PathBuf,
    /// File with the access that documents have given to users.
    grants: PathBuf,
    certificates: Arc<CertificateStore>,
    data: Arc<DataObserver>,
    boot_id: String,
    memory_kills: MemoryKills,
    supervisor: Supervisor,
    /// Held while a new document is being accepted, so that this happens one at a time.
    orders: tokio::sync::Mutex<()>,
    /// Held while the access of people ends, which must not wait for a document.
    ending_access: tokio::sync::Mutex<()>,
    /// Held while the files of the node are read for `drift --unmanaged`.
    observing: Arc<tokio::sync::Mutex<()>>,
    trial: TrialStore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    journal: Journal,
    /// The current run, or the last one.
    run: Option<Arc<Run>>,
    busy: bool,
    kept: Vec<Kept>,
    is_protected: Option<bool>,
    /// The steps of the document that give less access than it says.
    restricted: Vec<String>,
}

impl Shared {
    /// Writes nothing.
    fn new(config: ApplierConfig, supervisor: Supervisor, journal: Journal) -> Self {
        let folder = config.state_dir.join("apply");
        Self {
            certificates: Arc::new(CertificateStore::new(&config.state_dir, &config.root)),
            data: DataObserver::open(Machine::new(config.root.clone(), config.node.clone()), &folder),
            machine: Machine::new(config.root, config.node).with_content_in(&folder),
            logs: Logs::new(folder.join("logs")),
            scratch: folder.join(SCRATCH),
            state_dir: config.state_dir,
            folder: folder.clone(),
            power: folder.join("power.json"),
            services: folder.join("services.json"),
            grants: folder.join("grants"),
            boot_id: config.boot_id,
            memory_kills: config.memory_kills,
            supervisor,
            orders: tokio::sync::Mutex::new(()),
            ending_access: tokio::sync::Mutex::new(()),
            observing: Arc::default(),
            trial: TrialStore::open(&folder),
            state: Mutex::new(State {
                journal,
                run: None,
                busy: false,
                kept: Vec::new(),
                is_protected: None,
                restricted: Vec::new(),
            }),
        }
    }

    /// Code that holds the lock neither panics nor waits.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn journal<T>(&self, with: impl FnOnce(&mut Journal) -> T) -> T {
        with(&mut self.lock().journal)
    }

    fn facts<T>(&self, with: impl FnOnce(&Facts) -> T) -> T {
        with(self.lock().journal.facts())
    }

    /// What the journal says, and the steps of its document.
    fn progress(&self, origins: &Origins) -> (Facts, Vec<Slot>) {
        let state = self.lock();
        let mut facts = state.journal.facts().clone();
        facts.is_unrecorded = origins.recorded.as_ref().is_some_and(|recorded| *recorded != facts.hash);
        (facts, state.run.as_ref().map(|run| run.slots()).unwrap_or_default())
    }

    /// The steps of the new document that are done, and the list of removed items with those that it lacks.
    /// `done_before`: its steps, if the node returns to it.
    fn compare(
        &self,
        machine: &Machine,
        new: &CloudConfig,
        origins: &Origins,
        done_before: Option<&[Done]>,
    ) -> Result<(Vec<Done>, List), ApplyRefusal> {
        let (facts, slots) = self.progress(origins);
        let list = List::read(&self.folder).map_err(ApplyRefusal::Journal)?;
        let mut carried = match done_before {
            Some(done) => plan::carry_back(&facts, done, new, &list)?,
            None => plan::carry(&facts, &slots, new, &list)?,
        };
        let run = self.lock().run.clone();
        let old = run.as_ref().map(|run| run.steps()).unwrap_or_default();
        // A node that has never completed a document has nothing to lose by a repetition.
        if facts.has_lost_records && origins.recorded.is_some() {
            carried.extend(plan::possibly_run(new, run.as_ref().map(|run| run.steps()), &carried));
        }
        plan::carry_watchers(old, &new.steps, &mut carried);
        let list = list.after(&Transition { machine, old, facts: &facts, new, carried: &carried, origins });
        // The run reports a handover that cannot be planned.
        if let Ok(handover) = list.handover(machine, &new.steps) {
            self.carry_copied_files(&handover, &mut carried);
        }
        Ok((carried, list))
    }

    fn set_idle(&self) {
        self.lock().busy = false;
    }

    async fn change_power(&self, due: PowerDue) {
        if let Err(error) = due.act(&self.machine, &self.power).await {
            tracing::error!(error = error.one_line(), "cannot change the power state");
        }
    }
}

impl Applier {
    /// Opens the journal of the node and continues with an unfinished document. Needs a tokio runtime.
    pub fn open(config: ApplierConfig, supervisor: Supervisor) -> Result<Self, ApplyError> {
        migrations::before_start(&Machine::new(config.root.clone(), config.node.clone()), &config.state_dir)?;

        let folder = config.state_dir.join("apply");
        let failed = |source: io::Error| ApplyError::Open { path: folder.clone(), source };
        let scratch = folder.join(SCRATCH);
        create_private_dir(&scratch).map_err(failed)?;
        shell::write_programs(&scratch).map_err(failed)?;
        let (mut journal, text) = Journal::open(&folder).map_err(failed)?;
        settle_running(&mut journal, &config).map_err(failed)?;
        let shared = Arc::new(Shared::new(config, supervisor, journal));
        if let Err(error) = shared.machine.content.delete_partial_files() {
            tracing::warn!(%error, "cannot delete partial content");
        }
        shared.read_barred();
        steps::needrestart::exempt_agent(&shared.machine);
        if let Err(error) = removal::take_over(&shared.machine, &folder) {
            tracing::error!(error = error.one_line(), "cannot read the records of this host's former node");
        }
        if let Some(text) = text {
            shared.continue_from_journal(&text);
            shared.reserve_space();
            let examining = Arc::clone(&shared);
            shared.supervisor.spawn("kept items", OnError::Log, request::blocking(move || examining.refresh_kept()));
        }
        if let Some(due) = PowerDue::read(&shared.power, &shared.boot_id) {
            let waiting = Arc::clone(&shared);
            shared.supervisor.spawn("power", OnError::Log, async move {
                waiting.change_power(due).await;
                Ok::<(), Infallible>(())
            });
        }
        shared.supervisor.spawn("trial", OnError::Log, Arc::clone(&shared).watch_trial());
        Ok(Self { shared })
    }

    /// It gives keys to their owners as soon as a step has created these.
    pub(crate) fn certificates(&self) -> Arc<CertificateStore> {
        Arc::clone(&self.shared.certificates)
    }

    /// Rejects requests of a previous owner.
    pub fn check(&self, offered: Generation) -> Result<(), ApplyRefusal> {
        let newest = self.generation();
        if offered < newest { Err(ApplyRefusal::Stale { offered, newest }) } else { Ok(()) }
    }

    /// Like `check`, and also records the generation, so that previous owners are rejected from now on.
    pub fn check_generation(&self, offered: Generation) -> Result<(), ApplyRefusal> {
        self.check(offered)?;
        self.shared.journal(|journal| journal.raise(offered)).map_err(ApplyRefusal::Journal)
    }

    /// Whether a document is being applied.
    pub fn is_busy(&self) -> bool {
        self.shared.lock().busy
    }

    /// The newest generation that this node has accepted.
    pub fn generation(&self) -> Generation {
        self.shared.facts(|facts| facts.generation)
    }

    /// The progress of the document; `None` before the first one.
    pub fn state(&self) -> Option<ConfigState> {
        self.shared.lock().run.clone().map(|run| run.config_state())
    }

    /// Steps of a finished document whose results no longer exist. Only reads, on a separate thread, since there may be
    /// much to check.
    pub async fn drifted(&self) -> Vec<String> {
        [self.drifted_among(Shared::drifted).await, self.drifted_among(Shared::failing_tests).await].concat()
    }

    /// Whether there is a document, and it has no step for this unit.
    pub(crate) fn is_configured_without(&self, unit: &str) -> bool {
        let is_named = |kind: &StepKind| matches!(kind, StepKind::Unit(declared) if declared.name == unit);
        self.shared.lock().run.as_ref().is_some_and(|run| !run.steps().iter().any(|step| is_named(&step.kind)))
    }

    async fn drifted_among(&self, find: impl FnOnce(&Shared) -> Vec<String> + Send + 'static) -> Vec<String> {
        let shared = Arc::clone(&self.shared);
        let looked = tokio::task::spawn_blocking(move || find(&shared)).await;
        looked.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot check for drift");
            Vec::new()
        })
    }

    /// The last output lines of all steps of the document, or of one step; with `follow`, also new lines until the document
    /// is done.
    #[expect(clippy::unused_async, reason = "the interface allows it to wait in the future")]
    pub async fn logs(
        &self,
        lines: usize,
        step: Option<String>,
        follow: bool,
    ) -> Result<mpsc::Receiver<LogLine>, ApplyError> {
        let (sender, receiver) = mpsc::channel(EVENTS_MAX);
        let run = self.shared.lock().run.clone();
        let Some(run) = run else {
            return match step {
                Some(step) => Err(ApplyError::NoStep { step }),
                None => Ok(receiver),
            };
        };
        let steps: Vec<(usize, String)> = run.slots().into_iter().map(|slot| slot.id).enumerate().collect();
        let steps: Vec<_> = steps.into_iter().filter(|(_, id)| step.as_ref().is_none_or(|step| step == id)).collect();
        if let Some(step) = step.filter(|_| steps.is_empty()) {
            return Err(ApplyError::NoStep { step });
        }
        let logs = self.shared.logs.clone();
        self.shared.supervisor.spawn("log stream", OnError::Log, async move {
            run.stream_logs(&logs, steps, lines, follow, &sender).await
        });
        Ok(receiver)
    }
}

impl Shared {
    /// The steps whose tests do not pass. They may be slow, so the owner asks for them separately.
    fn failing_tests(&self) -> Vec<String> {
        let is_done =
            self.facts(|facts| matches!(facts.finished, Some((ConfigPhase::Done, _)))) && self.current().is_none();
        let run = self.lock().run.clone().filter(|_| is_done);
        let tested = run.iter().flat_map(|run| run.steps()).filter(|step| step.kind.has_test());
        let failing = tested.filter(|step| !steps::holds(&self.machine, &step.kind, &journal::StepDetails::default()));
        failing.map(|step| step.id.to_string()).collect()
    }

    fn drifted(&self) -> Vec<String> {
        let (run, facts) = {
            let state = self.lock();
            let run = state.run.clone().filter(|_| !state.busy);
            (run, state.journal.facts().clone())
        };
        let Some(run) = run.filter(|_| matches!(facts.finished, Some((ConfigPhase::Done, _)))) else {
            return Vec::new();
        };
        self.machine.directory().forget_failures();
        self.refresh_kept();
        let ended = self.ended_password_steps(run.steps());
        let machine = steps::systemd::with_current_units(&self.machine, run.steps());
        let drifted = run.steps().iter().filter(|step| !step.kind.has_test()).filter(|step| {
            let done = facts.done(step.id.as_str(), step.hash.as_str());
            ended.contains(&step.id.as_str())
                || done.is_some_and(|done| !done.memo.adjusted && !steps::holds(&machine, &step.kind, &done.memo))
        });
        let restricted = self.lock().restricted.clone();
        let mut steps: Vec<String> = drifted.map(|step| step.id.to_string()).collect();
        steps.retain(|id| !restricted.contains(id));
        steps.extend(self.drifted_journal(run.hash()));
        steps.into_iter().chain(restricted).chain(self.drifted_services(run.hash())).take(DRIFTED_MAX).collect()
    }

    /// The services of this document that have stopped, named like steps.
    fn drifted_services(&self, hash: &str) -> Vec<String> {
        let mut missing = self.missing_services(hash);
        if !missing.is_empty() && steps::services::is_starting(&self.machine) {
            missing.clear();
        }
        missing.into_iter().map(|service| format!("service[{service}]")).collect()
    }

    fn missing_services(&self, hash: &str) -> Vec<String> {
        let missing = steps::services::missing(&self.machine, &self.services, hash);
        missing.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot check the services");
            Vec::new()
        })
    }

    fn start(self: &Arc<Self>, state: &mut State, run: Arc<Run>, document: CloudConfig, mode: Mode) -> Arc<Run> {
        state.run = Some(Arc::clone(&run));
        state.busy = true;
        let worker = Worker {
            shared: Arc::clone(self),
            run: Arc::clone(&run),
            dependents: steps::Dependents::new(&document.steps),
            document,
            mode,
            commands_ran: false,
            late_mounts: Vec::new(),
            memory_kills: self.memory_kills.count(),
        };
        self.supervisor.spawn("apply", OnError::Log, worker.work());
        run
    }

    /// Continues with the document in the journal where an earlier process of the agent stopped.
    fn continue_from_journal(self: &Arc<Self>, text: &str) {
        let mut state = self.lock();
        let mut document = match parse_document(text) {
            Ok(document) => document,
            Err(findings) => {
                // It stays in effect until the next document arrives.
                tracing::error!(findings = ?plan::messages(text, &findings), "cannot parse the document on disk");
                return;
            }
        };
        let withheld = self.withheld();
        state.restricted = withheld.as_ref().map(|withheld| withheld.restrict(&mut document)).unwrap_or_default();
        let facts = state.journal.facts().clone();
        let warnings = plan::messages(text, &document.warnings);
        let run = Run::new(facts.hash.clone(), &document, warnings, facts.step_timeout);
        let rebooted = matches!(&facts.finished, Some((ConfigPhase::Done, boot)) if *boot != self.boot_id);
        let run = Arc::new(if rebooted { run.of_boot() } else { run });
        let obstacle = match withheld {
            Err(error) if rebooted || facts.finished.is_none() => {
                Some(format!("it could give back access that has ended: {error}"))
            }
            _ if facts.has_lost_records && facts.finished.is_none() => {
                Some("the damaged journal does not show which commands have run".to_owned())
            }
            _ => None,
        };
        if let Some(obstacle) = obstacle {
            let message = format!("no step runs, since {obstacle} (hint: run `muster up`)");
            self.restore(&run, &document, &facts);
            run.failed(run.add(revocation::STEP), 0, Failure { exit_code: None, message, last_lines: Vec::new() });
            run.finish(ConfigPhase::Failed);
            state.run = Some(run);
            return;
        }
        match facts.finished {
            Some(_) if rebooted => drop(self.start(&mut state, run, document, Mode::Boot)),
            Some((phase, _)) => {
                self.restore(&run, &document, &facts);
                run.finish(phase);
                state.run = Some(run);
            }
            None if facts.repairs => drop(self.start(&mut state, run, document, Mode::Ask)),
            None => drop(self.start(&mut state, run, document, Mode::Resume)),
        }
    }

    /// Restores the results of an earlier process of the agent.
    fn restore(&self, run: &Run, document: &CloudConfig, facts: &Facts) {
        for (index, step) in document.steps.iter().enumerate() {
            let (id, hash) = (step.id.as_str(), step.hash.as_str());
            if let Some(failed) = facts.failed.as_ref().filter(|failed| failed.id == id && failed.hash == hash) {
                let last_lines = self.logs.tail(id, step_runner::LAST_LINES).unwrap_or_default();
                let (exit_code, message) = (failed.exit_code, failed.message.clone());
                run.failed(index, failed.duration_ms, Failure { exit_code, message, last_lines });
            } else if let Some(done) = facts.done(id, hash) {
                run.restore(index, done, self.logs.end(id).unwrap_or_default());
            }
        }
    }
}

/// Commands that were running when the machine was rebooted from within are assumed to have caused the reboot.
fn settle_running(journal: &mut Journal, config: &ApplierConfig) -> io::Result<()> {
    let running = journal.facts().running.clone();
    for started in running.into_iter().filter(|started| started.boot != config.boot_id) {
        let is_command = ["bootcmd[", "runcmd[", "reload[", "units["].iter().any(|list| started.id.starts_with(list));
        if is_command && config.rebooted_from_inside {
            journal.done(Done {
                id: started.id,
                hash: started.hash,
                boot: config.boot_id.clone(),
                duration_ms: 0,
                changed: true,
                carried: false,
                detail: Some("the machine was rebooted from within while it ran, so it counts as done".to_owned()),
                memo: started.memo,
            })?;
        }
    }
    Ok(())
}
