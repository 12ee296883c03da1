//! Tracks the progress of each step while a document is applied.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use muster_api::{ConfigPhase, ConfigState, LogLine, StepOutcome, StepState};
use muster_cloudinit::{Class, CloudConfig, Execution, Section, Step, StepId, StepKind};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::journal::Done;
use super::limit::{COMMAND_TIMEOUT, format_duration};
use super::log::{Logs, Position};

/// Number of events that can wait for a slow client before its follower has to wait, too.
pub(super) const EVENTS_MAX: usize = 64;
/// Maximum number of warnings per run.
const WARNINGS_MAX: usize = 200;

/// The reported state of a step.
#[derive(Debug, Clone)]
pub(super) struct Slot {
    pub(super) id: String,
    pub(super) hash: String,
    pub(super) command: Option<Section>,
    pub(super) rerun: bool,
    pub(super) has_undo: bool,
    pub(super) outcome: StepOutcome,
    pub(super) exit_code: Option<i32>,
    pub(super) duration_ms: Option<u64>,
    pub(super) detail: Option<String>,
    /// The last output lines, if the step has failed.
    pub(super) last_lines: Vec<String>,
    /// The time limit; only commands have one that is reported.
    pub(super) timeout: Option<Duration>,
    /// Whether the step was started in this run.
    pub(super) started: bool,
    /// How much of its log has been written in this run.
    pub(super) written: Position,
    /// Since when the step has been running, and its last line of output.
    running: Option<(Instant, String)>,
}

impl Slot {
    fn new(id: &str, hash: &str) -> Self {
        Self {
            id: id.to_owned(),
            hash: hash.to_owned(),
            command: None,
            rerun: false,
            has_undo: false,
            outcome: StepOutcome::Pending,
            exit_code: None,
            duration_ms: None,
            detail: None,
            last_lines: Vec::new(),
            timeout: None,
            started: false,
            written: Position::default(),
            running: None,
        }
    }

    /// Describes a running step: `for 3 min of at most 10 min; last line: waiting for db-1`.
    fn progress(&self) -> Option<String> {
        let (since, said) = self.running.as_ref().filter(|_| self.outcome == StepOutcome::Running)?;
        let most = self.timeout.map(|timeout| format!(" of at most {}", format_duration(timeout))).unwrap_or_default();
        let said = if said.is_empty() { String::new() } else { format!("; last line: {said}") };
        Some(format!("for {}{most}{said}", format_duration(since.elapsed())))
    }
}

/// Why a step failed.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) exit_code: Option<i32>,
    pub(super) message: String,
    pub(super) last_lines: Vec<String>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) slots: Vec<Slot>,
    pub(super) warnings: Vec<String>,
    pub(super) finished: Option<(ConfigPhase, usize)>,
}

/// Up to where a step's log may be read.
#[derive(Debug, Clone, Copy)]
enum LogEnd {
    /// The step has not started yet in this run. An existing log is from an earlier run and will be replaced.
    Pending,
    /// The step is running.
    At(Position),
    Whole,
}

impl LogEnd {
    /// The end for a reader; `None` if nothing should be shown. Clients that follow do not see logs that will be replaced.
    #[expect(clippy::option_option, reason = "whether to read, and up to where")]
    fn shown(self, follow: bool) -> Option<Option<Position>> {
        match self {
            Self::Pending if follow => None,
            Self::Pending | Self::Whole => Some(None),
            Self::At(end) => Some(Some(end)),
        }
    }
}

/// The progress of one run, shared by the worker that writes it and the followers of its stream.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the run")]
pub(super) struct Run {
    hash: String,
    of_boot: bool,
    steps: Vec<Step>,
    /// Whether its document asks for removals.
    pub(super) prunes: bool,
    /// The completed steps that a revert does not repair.
    pub(super) spared: BTreeSet<StepId>,
    /// Whether the node returns to a document that it has completed before.
    pub(super) is_return: bool,
    pub(super) offered_sources: Vec<String>,
    /// Whether its request says that the node has completed a document before.
    pub(super) follows_document: bool,
    /// Cancelled if another document is to be applied.
    replaced: CancellationToken,
    state: Mutex<State>,
    /// Incremented with every change; followers wait for it.
    version: watch::Sender<u64>,
}

impl Run {
    /// `timeout` applies to commands without their own.
    pub(super) fn new(hash: String, document: &CloudConfig, warnings: Vec<String>, timeout: Option<Duration>) -> Self {
        let timeout = timeout.map_or(COMMAND_TIMEOUT, |timeout| timeout.max(COMMAND_TIMEOUT));
        let slots = document.steps.iter().map(|step| {
            let command = if let StepKind::Command(command) = &step.kind { Some(command.section) } else { None };
            let timeout = step.timeout().or(matches!(step.execution(), Execution::Script(_)).then_some(timeout));
            let rerun = step.class == Class::Once { rerun: true };
            Slot {
                command,
                rerun,
                has_undo: step.undo.is_some(),
                timeout,
                ..Slot::new(step.id.as_str(), step.hash.as_str())
            }
        });
        Self {
            hash,
            of_boot: false,
            steps: document.steps.clone(),
            prunes: document.prunes,
            spared: BTreeSet::new(),
            is_return: false,
            offered_sources: Vec::new(),
            follows_document: false,
            replaced: CancellationToken::new(),
            state: Mutex::new(State { slots: slots.collect(), warnings, finished: None }),
            version: watch::Sender::new(0),
        }
    }

    pub(super) fn of_boot(self) -> Self {
        Self { of_boot: true, ..self }
    }

    /// Code that holds the lock cannot panic, so a poisoned lock still contains a valid state.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.version.send_modify(|version| *version += 1);
        result
    }

    /// Reports every change from now on.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Stops the current step and prevents others from starting.
    pub(super) fn replace(&self) {
        self.replaced.cancel();
    }

    /// Cancelled if another document is to be applied.
    pub(super) fn replaced(&self) -> &CancellationToken {
        &self.replaced
    }

    /// The current step, and how long it has been running.
    pub(super) fn running(&self) -> Option<(String, Duration)> {
        let state = self.lock();
        let slot = state.slots.iter().find(|slot| slot.outcome == StepOutcome::Running)?;
        let (since, _) = slot.running.as_ref()?;
        Some((slot.id.clone(), since.elapsed()))
    }

    /// The time limit of a command.
    pub(super) fn timeout(&self, index: usize) -> Duration {
        self.lock().slots[index].timeout.unwrap_or(COMMAND_TIMEOUT)
    }

    /// Adds a step of the agent itself after those of the document.
    pub(super) fn add(&self, id: &str) -> usize {
        self.change(|state| {
            state.slots.push(Slot::new(id, ""));
            state.slots.len() - 1
        })
    }

    /// Whether this run only restores what was lost in a reboot.
    pub(super) fn is_of_boot(&self) -> bool {
        self.of_boot
    }

    /// Waits until the run has ended; returns at once if it has already ended.
    pub(super) async fn finished(&self) {
        let mut changes = self.version.subscribe();
        loop {
            changes.mark_unchanged();
            // `self` contains the sender, so this wait ends with the next change.
            if self.lock().finished.is_some() || changes.changed().await.is_err() {
                return;
            }
        }
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(super) fn hash(&self) -> &str {
        &self.hash
    }

    pub(super) fn slots(&self) -> Vec<Slot> {
        self.lock().slots.clone()
    }

    /// Sets the result of a step from an earlier process of the agent.
    pub(super) fn restore(&self, index: usize, done: &Done, written: Position) {
        self.change(|state| {
            let slot = &mut state.slots[index];
            slot.outcome = if done.changed && !done.carried { StepOutcome::Done } else { StepOutcome::Unchanged };
            slot.duration_ms = Some(if done.carried { 0 } else { done.duration_ms });
            slot.detail.clone_from(&done.detail);
            slot.started = !done.carried;
            slot.written = written;
        });
    }

    pub(super) fn warn(&self, message: String) {
        self.change(|state| {
            if state.warnings.len() < WARNINGS_MAX {
                state.warnings.push(message);
            }
        });
    }

    pub(super) fn started(&self, index: usize) {
        self.change(|state| {
            let slot = &mut state.slots[index];
            slot.outcome = StepOutcome::Running;
            slot.started = true;
            slot.written = Position::default();
            slot.running = Some((Instant::now(), String::new()));
            (slot.exit_code, slot.duration_ms, slot.detail) = (None, None, None);
        });
    }

    pub(super) fn written(&self, index: usize, to: Position, last_line: &str) {
        self.change(|state| {
            let slot = &mut state.slots[index];
            slot.written = to;
            if let Some((_, said)) = &mut slot.running {
                last_line.clone_into(said);
            }
        });
    }

    pub(super) fn ended(&self, index: usize, outcome: StepOutcome, duration_ms: u64, detail: Option<String>) {
        self.change(|state| {
            let slot = &mut state.slots[index];
            slot.outcome = outcome;
            slot.duration_ms = Some(duration_ms);
            slot.detail = detail;
        });
    }

    pub(super) fn failed(&self, index: usize, duration_ms: u64, failure: Failure) {
        self.change(|state| {
            let slot = &mut state.slots[index];
            slot.outcome = StepOutcome::Failed;
            slot.duration_ms = Some(duration_ms);
            slot.exit_code = failure.exit_code;
            slot.detail = Some(failure.message);
            slot.last_lines = failure.last_lines;
        });
    }

    /// Whether this run executed the step.
    pub(super) fn was_done(&self, index: usize) -> bool {
        let slot = &self.lock().slots[index];
        slot.started && slot.outcome == StepOutcome::Done
    }

    /// Number of steps that this run executed.
    pub(super) fn changed(&self) -> usize {
        let done = |slot: &&Slot| slot.started && slot.outcome == StepOutcome::Done;
        self.lock().slots.iter().filter(done).count()
    }

    pub(super) fn finish(&self, phase: ConfigPhase) {
        let changed = self.changed();
        self.change(|state| state.finished = Some((phase, changed)));
    }

    pub(super) fn config_state(&self) -> ConfigState {
        let state = self.lock();
        let steps = state.slots.iter().map(|slot| StepState {
            id: slot.id.clone(),
            hash: slot.hash.clone(),
            outcome: slot.outcome,
            exit_code: slot.exit_code,
            duration_ms: slot.duration_ms,
            detail: slot.progress().or_else(|| slot.detail.clone()),
        });
        let phase = state.finished.map_or(ConfigPhase::Applying, |(phase, _)| phase);
        ConfigState { hash: self.hash.clone(), phase, steps: steps.collect() }
    }

    fn log_end(&self, index: usize) -> LogEnd {
        let state = self.lock();
        let slot = &state.slots[index];
        match slot.outcome {
            StepOutcome::Running => LogEnd::At(slot.written),
            StepOutcome::Pending if state.finished.is_none() => LogEnd::Pending,
            _ => LogEnd::Whole,
        }
    }

    /// Sends the last lines of the given steps, and new lines while they run.
    pub(super) async fn stream_logs(
        &self,
        logs: &Logs,
        steps: Vec<(usize, String)>,
        lines: usize,
        follow: bool,
        sender: &mpsc::Sender<LogLine>,
    ) -> std::io::Result<()> {
        let mut count: usize = 0;
        for (index, id) in &steps {
            let mut reader = logs.reader(id);
            while let Some(end) = self.log_end(*index).shown(follow)
                && reader.next(end)?.is_some()
            {
                count += 1;
                // Logs can be long, and this thread also does all other work.
                tokio::task::consume_budget().await;
            }
        }
        let mut skip = count.saturating_sub(lines);
        let mut changes = self.version.subscribe();
        for (index, id) in steps {
            let mut reader = logs.reader(&id);
            loop {
                changes.mark_unchanged();
                let end = self.log_end(index);
                let line = match end.shown(follow) {
                    Some(end) => reader.next(end)?,
                    None => None,
                };
                let Some(line) = line else {
                    if !follow || matches!(end, LogEnd::Whole) {
                        break;
                    }
                    tokio::select! {
                        // Cancelling this wait is safe: the client is gone.
                        changed = changes.changed() => if changed.is_err() { return Ok(()) },
                        // Cancelling this wait is safe: it is repeated.
                        () = sender.closed() => return Ok(()),
                    }
                    continue;
                };
                if skip > 0 {
                    skip -= 1;
                    tokio::task::consume_budget().await;
                    continue;
                }
                let line = LogLine { at: line.at, step: id.clone(), stream: line.stream, text: line.text };
                if sender.send(line).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

pub(super) fn milliseconds(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
