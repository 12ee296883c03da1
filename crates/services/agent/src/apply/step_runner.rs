//! Runs the steps of a document: skips those that are done, and records the results of the others.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use muster_api::{ConfigPhase, StepOutcome};
use muster_cloudinit::setup::Setup;
use muster_cloudinit::{
    Class, CloudConfig, Execution, PowerMode, PowerState, Purpose, Section, Source, Step, StepId, StepKind,
};
use tokio_util::sync::CancellationToken;

use super::Shared;
use super::journal::{Done, Failed, Started, StepDetails};
use super::limit::{Limit, PACKAGES_TIMEOUT};
use super::progress::{Failure, Run, milliseconds};
use super::removal::{Attempt, List, Stage};
use super::steps::data::Gate;
use super::steps::kinds::copy;
use super::steps::kinds::unit::watched_folders;
use super::steps::{self, Dependents, PowerDue, StepError};
use crate::apply::steps::{Applied, Context};
use crate::apply::subprocess::StepLog;

/// Number of output lines that are reported with a failed step.
pub(super) const LAST_LINES: usize = 20;

/// Why a document is being applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// On request, possibly one received by an earlier process of the agent: finished steps are checked and repaired.
    Ask,
    /// The agent or the node restarted in the middle: continues where it stopped.
    Resume,
    /// The node rebooted with a finished document: boot commands run, as in cloud-init, and what was lost in the reboot is
    /// restored.
    Boot,
}

/// A step has failed; this has already been reported and recorded.
#[derive(Debug)]
pub(super) struct Stop;

pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    pub(super) run: Arc<Run>,
    pub(super) document: CloudConfig,
    pub(super) dependents: Dependents,
    pub(super) mode: Mode,
    /// Whether a command has run: it may have changed the results of other steps.
    pub(super) commands_ran: bool,
    /// Mounts that have failed and are retried after the packages are installed.
    pub(super) late_mounts: Vec<usize>,
    /// The kernel's count of kills for lack of memory when this run began.
    pub(super) memory_kills: u64,
}

impl Shared {
    /// Whether a finished step has to run again.
    pub(super) fn has_to_be_done(&self, step: &Step, done: &Done, mode: Mode) -> bool {
        let machine = &self.machine;
        let has_rebooted = done.boot != self.boot_id;
        match (step.class, mode) {
            (Class::Once { .. }, _) => {
                has_rebooted
                    && (matches!(step.kind, StepKind::FinalMessage(_)) || section_of(step) == Some(Section::Boot))
            }
            (Class::Converge, _) if done.memo.adjusted => false,
            (Class::Converge, Mode::Resume) if watched_folders::is_stale(machine, step) => true,
            (Class::Converge, Mode::Resume | Mode::Boot) => {
                has_rebooted && steps::lost_by_reboot(machine, step, &done.memo)
            }
            (Class::Converge, Mode::Ask) => !steps::holds(machine, &step.kind, &done.memo),
        }
    }
}

impl Worker {
    pub(super) async fn work(mut self) -> Result<(), Infallible> {
        let _unwinding = PanicGuard { shared: Arc::clone(&self.shared), run: Arc::clone(&self.run) };
        self.end_leftovers().await;
        if self.mode == Mode::Boot {
            self.mount_kept().await;
        }
        let services = self.services_before().await;
        let drifted = if self.mode == Mode::Boot { self.drifted_before_boot() } else { self.run.spared.clone() };
        let phase = match self.converge().await {
            Ok(()) => ConfigPhase::Done,
            Err(Stop) => ConfigPhase::Failed,
        };
        self.forget_downloads();
        self.shared.tidy_content().await;
        if self.commands_ran {
            self.settle(&drifted);
        }
        if phase == ConfigPhase::Done && self.mode == Mode::Ask {
            self.start_services().await;
        }
        if phase == ConfigPhase::Done
            && self.mode == Mode::Ask
            && let Err(error) = self.tidy_removed()
        {
            tracing::warn!(%error, "cannot update the list of kept items");
        }
        self.shared.refresh_kept();
        steps::needrestart::exempt_agent(&self.shared.machine);
        if let Err(error) = self.shared.on_thread(Shared::note_touched_units).await {
            tracing::warn!(%error, "cannot record which units the configuration has touched");
        }
        let power = self.power(phase);
        self.shared.record_baseline_later(&self.run);
        self.finish(phase);
        if phase == ConfigPhase::Done {
            self.note_services(services).await;
        }
        if let Some(power) = power
            && (power.mode == PowerMode::Reboot || self.shared.outlasts_trial().await)
        {
            match PowerDue::new(&power, &self.shared.boot_id) {
                Ok(due) => self.shared.change_power(due).await,
                Err(error) => tracing::error!(%error, "the power state was not changed"),
            }
        }
        Ok(())
    }

    fn finish(&self, phase: ConfigPhase) {
        let boot = self.shared.boot_id.as_str();
        let written = self.shared.journal(|journal| {
            let known = journal.facts().finished.as_ref().is_some_and(|(p, b)| *p == phase && b == boot);
            if known && self.run.changed() == 0 { Ok(()) } else { journal.finished(phase, boot) }
        });
        if let Err(error) = written {
            // The document is done anyway; if the agent restarts, it checks the steps once more.
            tracing::warn!(%error, "cannot record the end of the configuration");
        }
        self.shared.set_idle();
        self.run.finish(phase);
    }

    /// The reboot or shutdown that this run has to perform.
    fn power(&self, phase: ConfigPhase) -> Option<PowerState> {
        let step = self.document.steps.last().filter(|_| phase == ConfigPhase::Done)?;
        match &step.kind {
            StepKind::PowerState(power) if self.run.was_done(self.document.steps.len() - 1) => Some(power.clone()),
            _ => None,
        }
    }

    /// A removal that fails keeps the steps from running only if an `undo` is left, and nothing keeps access from ending.
    async fn converge(&mut self) -> Result<(), Stop> {
        self.set_terms();
        let holders = self.record_grants()?;
        let settings = self.undo_removed(Stage::Access).await;
        if self.verify_sources().await.is_err() {
            return self.revoke_after_failure(&holders).await.and(Err(Stop));
        }
        let Ok(gate) = self.hand_over_files().await.and(self.declare_data().await) else {
            return self.revoke_after_failure(&holders).await.and(Err(Stop));
        };
        let removed = self.undo_removed(Stage::BeforeSteps).await;
        self.record_declared_units();
        if removed.is_err() && self.has_due_undo() || self.steps(gate).await.is_err() {
            return self.revoke_after_failure(&holders).await.and(Err(Stop));
        }
        self.enable_declared_units().await;
        self.retry_conditions().await;
        if let Err(error) = self.shared.on_thread(Shared::restart_reverted_units).await {
            self.run.warn(error.to_string());
        }
        let revoked = self.revoke_grants(&[]).await;
        let reloaded = self.reload_for_removals(Attempt::Last).await;
        let attributes = self.undo_removed(Stage::AfterSteps).await;
        settings.and(removed).and(revoked).and(reloaded).and(attributes)
    }

    /// A wrong checksum or commit ends the run before it has changed anything but access.
    async fn verify_sources(&self) -> Result<(), Stop> {
        for (index, step) in self.document.steps.iter().enumerate() {
            // An image may contain the software of a recipe.
            if step.kind.source().is_none()
                || Setup::of(step).is_some() && steps::undo::Ledger::of(&self.shared.machine).is_none()
                || self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).is_some())
            {
                continue;
            }
            let begun = Instant::now();
            let verified = self.verify_source(index).await;
            verified.map_err(|error| {
                self.fail(index, milliseconds(begun.elapsed()), error.exit_code(), error.one_line())
            })?;
        }
        Ok(())
    }

    fn forget_downloads(&self) {
        // The owner fetches this source, and sends the document again. The other downloads are needed then.
        let is_offered = |id: &String| self.run.offered_sources.contains(id);
        let lacks_source = |failed: &Failed| failed.exit_code == Some(Source::UNREACHABLE) && is_offered(&failed.id);
        if self.shared.facts(|facts| facts.failed.as_ref().is_some_and(lacks_source)) {
            return;
        }

        let is_due =
            |step: &&Step| self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).is_none());
        let due: Vec<Source> =
            self.document.steps.iter().filter(is_due).filter_map(|step| step.kind.source()).collect();
        if let Err(error) = steps::kinds::software::source::forget_downloads(&self.shared.scratch, &due) {
            tracing::warn!(%error, "cannot delete downloads");
        }
    }

    async fn verify_source(&self, index: usize) -> Result<(), StepError> {
        let step = &self.document.steps[index];
        let Some(source) = step.kind.source() else { return Ok(()) };
        let writer = self.shared.logs.writer(step.id.as_str()).map_err(StepError::Log)?;
        let mut context = Context {
            machine: &self.shared.machine,
            step,
            log: &mut StepLog::new(writer, Arc::clone(&self.run), index),
            scratch: &self.shared.scratch,
            limit: self.limit(index),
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
        let is_offered = self.run.offered_sources.iter().any(|id| id == step.id.as_str());
        steps::kinds::software::source::verify(&source, is_offered, &mut context).await
    }

    async fn steps(&mut self, mut gate: Gate) -> Result<(), Stop> {
        let held = List::read(&self.shared.folder).map(List::into_held_steps).unwrap_or_default();
        self.prepare_units()?;
        let writes_files = |step: &Step| matches!(step.kind, StepKind::File(_) | StepKind::Copy(_));
        let files_end = self.document.steps.iter().rposition(writes_files).unwrap_or(0);
        let after_files =
            (files_end..self.document.steps.len()).find(|at| self.document.steps[*at].purpose() >= Purpose::Command);
        let mut late_attributes = Vec::new();
        let mut index = 0;
        while index < self.document.steps.len() {
            if self.run.replaced().is_cancelled() {
                self.run.warn("another document is to be applied; skipping the rest of this one".to_owned());
                return Err(Stop);
            }
            Box::pin(self.pass_gate(&mut gate, index)).await?;
            if after_files == Some(index) && held.is_empty() {
                self.reload_for_removals(Attempt::First).await?;
            }
            self.start_new_daemons(index).await;
            let has_run_early = gate.early_mounts.contains(&index) || self.run.was_done(index);
            if held.contains(self.document.steps[index].id.as_str()) || has_run_early {
                index += 1;
                continue;
            }
            if let StepKind::Command(command) = &self.document.steps[index].kind {
                let (section, end) = (command.section, self.section_end(index));
                self.commands(section, index..end).await?;
                index = end;
            } else {
                Box::pin(self.step_with_followers(index, &mut late_attributes)).await?;
                index += 1;
            }
            self.shared.certificates.assign_owners();
        }
        Box::pin(self.pass_gate(&mut gate, index)).await?;
        self.start_new_daemons(index).await;
        if held.is_empty() { self.record_data().await } else { Err(Stop) }
    }

    fn section_end(&self, first: usize) -> usize {
        let section = section_of(&self.document.steps[first]);
        let same = self.document.steps[first..].iter().take_while(|step| section_of(step) == section);
        first + same.count()
    }

    /// Whether a command has run; those of `bootcmd` run once per boot.
    pub(super) fn command_is_done(&self, index: usize) -> bool {
        let step = &self.document.steps[index];
        self.shared.facts(|facts| {
            let done = facts.done(step.id.as_str(), step.hash.as_str());
            done.is_some_and(|done| !self.shared.has_to_be_done(step, done, self.mode))
        })
    }

    /// Reports a step that does not have to run.
    pub(super) fn report_skipped(&self, index: usize) {
        let step = &self.document.steps[index];
        let done = self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).cloned());
        match done.filter(|_| self.mode == Mode::Resume) {
            Some(done) => {
                let written = self.shared.logs.end(step.id.as_str()).unwrap_or_default();
                self.run.restore(index, &done, written);
            }
            None => self.run.ended(index, StepOutcome::Unchanged, 0, None),
        }
    }

    pub(super) async fn step(&mut self, index: usize) -> Result<(), Stop> {
        let step = &self.document.steps[index];
        let (id, hash) = (step.id.as_str(), step.hash.as_str());
        let (done, note) = self.shared.facts(|facts| (facts.done.get(id).cloned(), facts.notes.get(id).cloned()));
        // A copy spares single files.
        let is_spared = self.run.spared.contains(&step.id) && step.copy().is_none();
        // Such a step begins with its test, which must not block the agent.
        let tests_itself = step.kind.has_test() && self.mode == Mode::Ask;
        if let Some(done) = done.as_ref().filter(|done| done.hash == hash && !tests_itself)
            && (is_spared || !self.shared.has_to_be_done(step, done, self.mode))
        {
            self.report_skipped(index);
            return Ok(());
        }
        if is_spared {
            // Only a recorded step has its effects listed when it leaves.
            return self.done(index, 0, false, None, StepDetails::default());
        }
        let begun = Instant::now();
        let note = note.filter(|note| note.hash == hash);
        let interrupted = note.is_some();
        let memo = note.map(|note| note.memo).or_else(|| done.map(|done| done.memo)).unwrap_or_default();
        let left_over =
            self.shared.facts(|facts| facts.running.iter().any(|other| other.id == id && other.hash == hash));
        if matches!(step.purpose(), Purpose::Software | Purpose::Service) && !tests_itself {
            self.commands_ran = true;
        }
        let mut result = match self.mark_reloads(index).map_err(StepError::Journal).and(self.hold_new_daemons(index)) {
            Ok(()) => self.apply(index, memo, interrupted, left_over).await,
            Err(error) => Err(error),
        };
        if matches!(result, Err(StepError::Exit { .. } | StepError::NeedsDaemons))
            && Box::pin(self.start_daemons_for(index)).await
        {
            result = self.apply(index, StepDetails::default(), false, false).await;
        }
        let duration_ms = milliseconds(begun.elapsed());
        let result = match result {
            Ok(applied) if matches!(self.document.steps[index].kind, StepKind::Packages(_)) => {
                let mounts = std::mem::take(&mut self.late_mounts);
                self.mount_late(mounts).await.map(|()| applied)
            }
            Ok(applied) => Ok(applied),
            Err(error @ (StepError::Exit { .. } | StepError::Program { .. })) if self.waits_for_packages(index) => {
                let step = &self.document.steps[index].id;
                self.run.warn(format!("{step}: {error}; it will be retried after the packages are installed"));
                self.run.ended(index, StepOutcome::Done, duration_ms, None);
                self.late_mounts.push(index);
                return Ok(());
            }
            Err(error) => Err(error),
        };
        let applied = match result {
            Ok(applied) => applied,
            Err(error) => return Err(self.fail(index, duration_ms, error.exit_code(), error.one_line())),
        };
        self.commands_ran |= tests_itself && applied.changed;
        if let Some(output) = applied.output {
            self.keep_listening(index, output);
        }
        for warning in applied.warnings {
            self.run.warn(format!("{id}: {warning}"));
        }
        self.done(index, duration_ms, applied.changed, None, applied.memo)
    }

    /// Runs a step before its turn. If that fails, the step runs again in its place.
    pub(super) async fn try_early(&self, index: usize) {
        let (step, begun) = (&self.document.steps[index], Instant::now());
        let memo = self.shared.facts(|facts| facts.done.get(step.id.as_str()).map(|done| done.memo.clone()));
        steps::look_up_accounts(&self.shared.machine, step).await;
        if self.run.spared.contains(&step.id) || self.mark_reloads(index).is_err() {
            return;
        }
        let result = self.apply(index, memo.unwrap_or_default(), false, false).await;
        let duration_ms = milliseconds(begun.elapsed());
        if let Ok(applied) = result {
            applied.warnings.into_iter().for_each(|warning| self.run.warn(format!("{}: {warning}", step.id)));
            self.done(index, duration_ms, applied.changed, None, applied.memo).ok();
        } else {
            self.run.ended(index, StepOutcome::Pending, duration_ms, None);
        }
    }

    /// Whether a failed mount may need a program that the document installs later, such as `nfs-common` or `cifs-utils`.
    fn waits_for_packages(&self, index: usize) -> bool {
        let is_due = |step: &Step| {
            let is_done = self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).is_some());
            matches!(step.kind, StepKind::Packages(_)) && !is_done
        };
        let steps = &self.document.steps;
        matches!(steps[index].kind, StepKind::Mount(_)) && steps[index..].iter().any(is_due)
    }

    /// Retries failed mounts after the packages are installed.
    async fn mount_late(&self, mounts: Vec<usize>) -> Result<(), StepError> {
        for mount in mounts {
            let begun = Instant::now();
            let result = self.apply(mount, StepDetails::default(), false, false).await;
            let duration_ms = milliseconds(begun.elapsed());
            let step = self.document.steps[mount].id.to_string();
            match result {
                Ok(applied) => {
                    applied.warnings.into_iter().for_each(|warning| self.run.warn(format!("{step}: {warning}")));
                    self.done(mount, duration_ms, true, None, applied.memo).map_err(|Stop| StepError::LateMount {
                        reason: "its result could not be recorded".to_owned(),
                        step,
                    })?;
                }
                Err(error) => {
                    self.run.ended(mount, StepOutcome::Pending, duration_ms, None);
                    return Err(StepError::LateMount { step, reason: error.one_line() });
                }
            }
        }
        Ok(())
    }

    fn limit(&self, index: usize) -> Limit {
        match self.document.steps[index].execution() {
            Execution::PackageManager(timeout) => {
                Limit::new(timeout.unwrap_or(PACKAGES_TIMEOUT), CancellationToken::new())
            }
            Execution::Brief | Execution::Script(_) => Limit::new(self.run.timeout(index), self.run.replaced().clone()),
        }
    }

    /// Marks all reload steps that depend on a file before it is written, and a reload step before it runs, so that they
    /// run even after a crash or failure. The same holds for the password of an account that is created again.
    /// A copy is marked too, since its record shows what is done only when the step has ended.
    fn mark_reloads(&self, index: usize) -> io::Result<()> {
        let begun = &self.document.steps[index];
        let mut due = self.dependents.of_step(&self.shared.machine, begun);
        let is_due_itself = begun.purpose() == Purpose::Service && !begun.kind.has_test() || begun.copy().is_some();
        due.extend(is_due_itself.then_some(index));
        self.mark_due(due)
    }

    fn mark_due(&self, steps: BTreeSet<usize>) -> io::Result<()> {
        steps
            .into_iter()
            .try_for_each(|at| self.shared.journal(|journal| journal.due(self.document.steps[at].id.as_str())))
    }

    async fn apply(
        &self,
        index: usize,
        memo: StepDetails,
        interrupted: bool,
        left_over: bool,
    ) -> Result<Applied, StepError> {
        let step = &self.document.steps[index];
        let started = Started {
            id: step.id.as_str().to_owned(),
            hash: step.hash.as_str().to_owned(),
            boot: self.shared.boot_id.clone(),
            process: None,
            memo: StepDetails::default(),
        };
        self.run.started(index);
        let writer = self.shared.logs.writer(step.id.as_str()).map_err(StepError::Log)?;
        let mut log = StepLog::new(writer, Arc::clone(&self.run), index);
        let noted = if interrupted { memo.clone() } else { StepDetails::default() };
        let begun = Started { memo: noted, ..started.clone() };
        self.shared.journal(|journal| journal.started(begun.clone())).map_err(StepError::Journal)?;
        let mut running = |process| {
            let begun = Started { process: Some(process), ..begun.clone() };
            self.shared.journal(|journal| journal.started(begun))
        };
        let mut note = |memo| self.shared.journal(|journal| journal.started(Started { memo, ..started.clone() }));
        let before_change = |changed: &[PathBuf]| match step.copy() {
            Some(copy) => self.mark_due(self.dependents.of_changes(copy, changed)),
            None => {
                watched_folders::before_command(&self.shared.machine, &self.document.steps).map_err(io::Error::other)
            }
        };
        let mut context = Context {
            machine: &self.shared.machine,
            step,
            log: &mut log,
            scratch: &self.shared.scratch,
            limit: self.limit(index),
            memo,
            interrupted,
            left_over,
            may_hide_files: self.mode == Mode::Boot || self.shared.is_new_machine(self.run.follows_document),
            spares_edits: self.mode == Mode::Boot || self.run.is_return,
            before_change: &before_change,
            is_approved: &|item| List::read(&self.shared.folder).is_ok_and(|list| list.is_approved(item)),
            running: &mut running,
            note: &mut note,
        };
        let result = steps::apply(&mut context).await;
        if step.kind.has_test() {
            watched_folders::after_command(&self.shared.machine)?;
        }
        log.flush().map_err(StepError::Log)?;
        result
    }

    /// Records and reports that a step is done.
    pub(super) fn done(
        &self,
        index: usize,
        duration_ms: u64,
        changed: bool,
        detail: Option<String>,
        memo: StepDetails,
    ) -> Result<(), Stop> {
        let step = &self.document.steps[index];
        let done = Done {
            id: step.id.as_str().to_owned(),
            hash: step.hash.as_str().to_owned(),
            boot: self.shared.boot_id.clone(),
            duration_ms,
            changed,
            carried: false,
            detail: detail.clone(),
            memo,
        };
        if let Err(error) = self.shared.journal(|journal| journal.done(done)) {
            return Err(self.fail(index, duration_ms, None, StepError::Journal(error).one_line()));
        }
        let outcome = if changed { StepOutcome::Done } else { StepOutcome::Unchanged };
        self.run.ended(index, outcome, duration_ms, detail);
        Ok(())
    }

    /// Records and reports that a step has failed.
    pub(super) fn fail(&self, index: usize, duration_ms: u64, exit_code: Option<i32>, message: String) -> Stop {
        let message = self.shared.memory_kills.explain(self.memory_kills, message);
        let step = &self.document.steps[index];
        let failed = Failed {
            id: step.id.as_str().to_owned(),
            hash: step.hash.as_str().to_owned(),
            exit_code,
            duration_ms,
            message: message.clone(),
        };
        if let Err(error) = self.shared.journal(|journal| journal.failed(failed)) {
            tracing::warn!(%error, "cannot record a failure");
        }
        let last_lines = self.shared.logs.tail(step.id.as_str(), LAST_LINES).unwrap_or_default();
        self.run.failed(index, duration_ms, Failure { exit_code, message, last_lines });
        Stop
    }

    /// The steps whose results are missing before the commands of a boot run.
    fn drifted_before_boot(&self) -> BTreeSet<StepId> {
        let has_drifted = |step: &&Step| {
            let done = self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).cloned());
            step.purpose() != Purpose::Service
                && done.is_some_and(|done| !steps::holds(&self.shared.machine, &step.kind, &done.memo))
        };
        self.document.steps.iter().filter(has_drifted).map(|step| step.id.clone()).collect()
    }

    /// Checks which results of other steps were changed by commands. These changes are intended, so they are not reverted
    /// later. A step that this run has not reached, or that had `drifted` before, may have been changed by hand.
    fn settle(&self, drifted: &BTreeSet<StepId>) {
        for (step, slot) in self.document.steps.iter().zip(self.run.slots()) {
            let is_reached = matches!(slot.outcome, StepOutcome::Done | StepOutcome::Unchanged);
            // A unit that has stopped may have crashed.
            if step.class != Class::Converge
                || step.purpose() == Purpose::Service
                || !is_reached
                || drifted.contains(&step.id)
            {
                continue;
            }
            let done = self.shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).cloned());
            let Some(mut done) = done else { continue };
            if let Some(copied) = step.copy() {
                match copy::upkeep::accept_changes(&self.shared.machine, copied) {
                    Ok(true) => self.run.warn(muster_api::sentences::changed_by_command(&step.id)),
                    Ok(false) => {}
                    Err(error) => {
                        tracing::warn!(error = error.one_line(), "cannot record the changes made by commands");
                    }
                }
                continue;
            }
            let before = done.memo.clone();
            if step.purpose() == Purpose::Software {
                done.memo.adjusted_paths = steps::differing_paths(&self.shared.machine, &step.kind);
            } else {
                done.memo.adjusted = !steps::holds(&self.shared.machine, &step.kind, &done.memo);
            }
            if done.memo == before {
                continue;
            }
            if done.memo.adjusted {
                self.run.warn(muster_api::sentences::changed_by_command(&step.id));
            }
            if let Err(error) = self.shared.journal(|journal| journal.done(done)) {
                tracing::warn!(%error, "cannot record the changes made by commands");
            }
        }
    }
}

/// Ends the run of a worker that panics. Otherwise it would stay busy, and no other document could ever be applied.
pub(super) struct PanicGuard {
    pub(super) shared: Arc<Shared>,
    pub(super) run: Arc<Run>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let mut state = self.shared.lock();
        if state.run.as_ref().is_some_and(|run| Arc::ptr_eq(run, &self.run)) {
            state.busy = false;
        }
        drop(state);
        let running = self.run.slots().into_iter().position(|slot| slot.outcome == StepOutcome::Running);
        if let Some(index) = running {
            let message = "internal error in the agent (hint: see its log, then try again)".to_owned();
            self.run.failed(index, 0, Failure { exit_code: None, message, last_lines: Vec::new() });
        }
        self.run.finish(ConfigPhase::Failed);
    }
}

fn section_of(step: &Step) -> Option<Section> {
    match &step.kind {
        StepKind::Command(command) => Some(command.section),
        _ => None,
    }
}

/// The commands of a section that have to run now.
pub(super) fn pending(worker: &Worker, range: Range<usize>) -> Vec<usize> {
    range.filter(|index| !worker.command_is_done(*index)).collect()
}

/// An internal error of the agent while a command was running.
pub(super) fn broken(error: io::Error) -> StepError {
    StepError::Program { program: super::shell::SHELL.to_owned(), source: error }
}
