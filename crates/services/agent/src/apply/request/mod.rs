//! Accepts requests to apply a document: parses it, stops the previous document, and starts the new one.

mod content;
mod follow;
mod lineage;
pub(super) mod unmanaged;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_api::lineage::{BeginRun, LastRun};
use muster_api::{ApplyEvent, ApplyRequest, ConfigPhase, StepOutcome};
use muster_cloudinit::{CloudConfig, Purpose, StepKind, document_hash, parse_document};
use muster_types::Generation;
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::follow::follow;
use super::journal::{Done, Opened, Opening};
use super::limit::format_duration;
use super::progress::Run;
use super::{Applier, ApplyRefusal, Shared, plan, trial};
use crate::apply::step_runner::Mode;
use crate::migrations;

/// How long a new document waits for the boot commands of the previous one before it stops them.
const BOOT_WAIT: Duration = Duration::from_secs(8);
/// How long it waits for a stopped step to end. Owners wait for twenty seconds in total.
const END_WAIT: Duration = Duration::from_secs(8);

/// A request with its parsed document.
struct ParsedRequest {
    request: ApplyRequest,
    document: CloudConfig,
    warnings: Vec<String>,
    /// The steps that were done, if the node returns to this document.
    done_before: Option<Vec<Done>>,
}

impl ParsedRequest {
    /// Takes a while for a document of several megabytes.
    fn read(mut request: ApplyRequest) -> Result<Self, ApplyRefusal> {
        request.hash.make_ascii_lowercase();
        if document_hash(&request.document) != request.hash {
            return Err(ApplyRefusal::HashMismatch);
        }
        match parse_document(&request.document) {
            Ok(mut document) => {
                document.edits_in_place = request.origins.edits_in_place;
                let warnings = plan::messages(&request.document, &document.warnings);
                Ok(Self { request, document, warnings, done_before: None })
            }
            Err(findings) => Err(ApplyRefusal::Invalid { findings: plan::messages(&request.document, &findings) }),
        }
    }

    fn step_timeout(&self) -> Option<Duration> {
        self.request.step_timeout_ms.map(Duration::from_millis)
    }
}

impl Applier {
    pub(super) fn last_run(&self) -> Option<LastRun> {
        lineage::last_run(&self.shared.folder)
    }

    pub(super) async fn begin_run(&self, request: &BeginRun) -> Result<(), ApplyRefusal> {
        let _turn = self.shared.orders.lock().await;
        self.check(request.generation)?;
        lineage::accept(&self.shared.folder, &request.lineage, request.generation).map_err(ApplyRefusal::UnknownRun)?;
        self.check_generation(request.generation)
    }

    /// Takes the present state of the software of recipes as intended.
    pub async fn accept_changes(&self, generation: Generation) -> Result<(), ApplyRefusal> {
        let _turn = self.shared.orders.lock().await;
        self.check_generation(generation)?;
        let Some(run) = self.shared.lock().run.clone() else { return Ok(()) };
        let shared = Arc::clone(&self.shared);
        let accept = move || {
            for step in run.steps().iter().filter(|step| step.purpose() == Purpose::Software) {
                if let Some(mut done) = shared.facts(|facts| facts.done(step.id.as_str(), step.hash.as_str()).cloned())
                {
                    done.memo.adjusted_paths = super::steps::differing_paths(&shared.machine, &step.kind);
                    shared.journal(|journal| journal.done(done))?;
                }
            }
            Ok(())
        };
        blocking(accept).await?.map_err(ApplyRefusal::Journal)
    }

    /// Applies a document, or joins the stream if the same one is already being applied. The work continues if the receiver
    /// is dropped.
    ///
    /// A running command of another document is stopped. Boot commands that run right after a reboot get a little time to
    /// finish.
    pub async fn apply(&self, request: ApplyRequest) -> Result<mpsc::Receiver<ApplyEvent>, ApplyRefusal> {
        let shared = &self.shared;
        let _turn = shared.orders.lock().await;
        self.check(request.generation)?;
        if let Some(runs) = &request.lineage {
            lineage::accept(&self.shared.folder, runs, request.generation).map_err(ApplyRefusal::UnknownRun)?;
        }
        shared.check_trial(&request)?;
        let is_on_trial = request.is_on_trial;
        let generation = request.generation;
        let mut order = match blocking(move || ParsedRequest::read(request)).await? {
            Ok(order) => order,
            Err(refusal @ ApplyRefusal::HashMismatch) => return Err(refusal),
            Err(refusal) => return Err(shared.refuse(generation, refusal)),
        };
        // A run that is being stopped for another document cannot serve this request.
        let joins = |run: &Arc<Run>| run.hash() == order.request.hash && !run.replaced().is_cancelled();
        if let Some(run) = shared.current().filter(joins) {
            shared.journal(|journal| journal.raise(generation)).map_err(ApplyRefusal::Journal)?;
            shared.note_document(is_on_trial);
            return Ok(follow(&run, &shared.logs, &shared.supervisor));
        }
        if let Some(ended) = shared.stop_other_document(&order).await? {
            order.warnings.insert(0, ended);
        }
        let run = shared.begin(order).await?;
        shared.note_document(is_on_trial);
        Ok(follow(&run, &shared.logs, &shared.supervisor))
    }
}

impl Shared {
    /// Starts a document that the node has completed before, and undoes what has been added since. The caller holds the
    /// lock for orders.
    pub(super) async fn return_to(
        self: &Arc<Self>,
        mut request: ApplyRequest,
        done: Vec<Done>,
    ) -> Result<Arc<Run>, ApplyRefusal> {
        request.origins.is_protected |= self.lock().is_protected == Some(true);
        request.origins.is_earlier = true;
        let mut order = blocking(move || ParsedRequest::read(request)).await??;
        order.document.prunes = true;
        order.done_before = Some(done);
        self.stop_other_document(&order).await?;
        self.begin(order).await
    }

    /// The run in progress.
    pub(super) fn current(&self) -> Option<Arc<Run>> {
        let state = self.lock();
        state.run.clone().filter(|_| state.busy)
    }

    /// Rejects the content of a request. Its generation is recorded anyway, so that previous owners are rejected from now on.
    fn refuse(&self, generation: Generation, refusal: ApplyRefusal) -> ApplyRefusal {
        self.journal(|journal| journal.raise(generation)).map_or_else(ApplyRefusal::Journal, |()| refusal)
    }

    /// Stops another document that is still being applied; returns a message about the stopped step.
    async fn stop_other_document(&self, order: &ParsedRequest) -> Result<Option<String>, ApplyRefusal> {
        let Some(run) = self.current() else { return Ok(None) };
        if run.is_of_boot() && timeout(BOOT_WAIT, run.finished()).await.is_ok() {
            return Ok(None);
        }
        // A document that this node would reject must not stop anything.
        let carried =
            self.compare(&self.machine, &order.document, &order.request.origins, order.done_before.as_deref());
        carried.map_err(|refusal| self.refuse(order.request.generation, refusal))?;
        let running = run.running();
        run.replace();
        if timeout(END_WAIT, run.finished()).await.is_err() {
            let step = running.map_or_else(|| "a step".to_owned(), |(step, _)| step);
            return Err(self.refuse(order.request.generation, ApplyRefusal::Busy { step }));
        }
        // Package installations always finish, and other steps may have ended by themselves.
        let slots = run.slots();
        let was_ended = |step: &str| slots.iter().any(|slot| slot.id == step && slot.outcome == StepOutcome::Failed);
        Ok(running.filter(|(step, _)| was_ended(step)).map(|(step, ran)| {
            format!("{step} of the previous document was stopped after {} to apply this one", format_duration(ran))
        }))
    }

    /// Records the start of the document and starts it.
    async fn begin(self: &Arc<Self>, order: ParsedRequest) -> Result<Arc<Run>, ApplyRefusal> {
        self.check_records().map_err(ApplyRefusal::Journal)?;
        self.clear_doubt_about_journal(&order.request).map_err(ApplyRefusal::Journal)?;
        let (facts, _) = self.progress(&order.request.origins);
        let step_timeout = order.step_timeout();
        let ParsedRequest { request, mut document, mut warnings, done_before } = order;
        let passwords = document.steps.iter().filter(|step| matches!(step.kind, StepKind::Password(_)));
        let passwords: Vec<String> = passwords.map(|step| step.id.to_string()).collect();
        let mut restricted = Vec::new();
        if request.withholds_access {
            restricted = self.withheld().map_err(ApplyRefusal::Journal)?.restrict(&mut document);
        }
        let mut opened = None;
        let compared = self.compare(&self.machine, &document, &request.origins, done_before.as_deref());
        let (carried, mut removed) = compared.map_err(|refusal| self.refuse(request.generation, refusal))?;
        if !restricted.is_empty() {
            removed.end_access_of(&self.withheld().map_err(ApplyRefusal::Journal)?);
        }
        let mut spared = BTreeSet::new();
        if done_before.is_some() {
            spared.extend([self.changed_files(&document, &carried), self.deleted_accounts(&document)].concat());
        }
        let shared = Arc::clone(self);
        let ended = blocking(move || migrations::end_way_back(&shared.machine, &shared.state_dir)).await?;
        ended.map_err(|error| ApplyRefusal::Journal(std::io::Error::other(error)))?;
        let folder = self.folder.clone();
        blocking(move || removed.write_for_document(&folder)).await?.map_err(ApplyRefusal::Journal)?;
        if facts.hash != request.hash || !self.journal(|journal| journal.is_intact()) {
            let former = self.lock().run.clone();
            warnings.extend(former.iter().flat_map(|run| plan::left_over(&facts, run.steps(), &document)));
            let in_doubt = carried.iter().filter(|done| done.detail.as_deref() == Some(plan::POSSIBLY_RUN));
            let in_doubt = in_doubt.filter(|_| facts.has_lost_records);
            warnings.extend(in_doubt.map(|done| format!("{}: {}", done.id, plan::POSSIBLY_RUN)));
            if trial::is_blank(&facts.hash) {
                let lasting = carried.iter().filter(|done| done.detail.as_deref() == Some(trial::commands::HAS_RUN));
                warnings.extend(lasting.map(|done| format!("{}: {}", done.id, trial::commands::HAS_RUN)));
            }
            let opening = Opening {
                generation: request.generation,
                hash: request.hash.clone(),
                document: request.document,
                step_timeout,
                carried,
                notes: plan::notes(&facts, &document),
            };
            let path = self.journal(|journal| journal.beside("next"));
            opened = Some(blocking(move || opening.write(path)).await?.map_err(ApplyRefusal::Journal)?);
        }
        let mut run = Run::new(request.hash, &document, warnings, step_timeout);
        run.spared = spared;
        run.is_return = done_before.is_some();
        run.follows_document = request.origins.recorded.is_some();
        run.offered_sources = request.offered_sources;
        let reload = request.reload;
        let mut state = self.lock();
        // A newer owner may have sent a request in the meantime.
        let newest = state.journal.facts().generation;
        if request.generation < newest && done_before.is_none() {
            return Err(ApplyRefusal::Stale { offered: request.generation, newest });
        }
        switch_journal(&mut state, opened, request.generation).map_err(ApplyRefusal::Journal)?;
        if restricted.is_empty() {
            self.end_withholding().map_err(ApplyRefusal::Journal)?;
        }
        state.restricted = restricted;
        // A password is set only once, so one that is withheld must not count as done when the file gives it again.
        let ids: BTreeSet<&str> = document.steps.iter().map(|step| step.id.as_str()).collect();
        for id in passwords.iter().filter(|id| !ids.contains(id.as_str())) {
            state.journal.due(id).map_err(ApplyRefusal::Journal)?;
        }
        if reload {
            // Recorded in the journal first, so that these steps run even after a crash.
            for step in document.steps.iter().filter(|step| step.purpose() == Purpose::Service) {
                state.journal.due(step.id.as_str()).map_err(ApplyRefusal::Journal)?;
            }
        }
        if !run.is_return
            && let Err(error) = self.machine.content.expect_nothing()
        {
            tracing::warn!(%error, "cannot note that the expected content has its document");
        }
        if let Err(error) = self.logs.keep_only(document.steps.iter().map(|step| step.id.as_str())) {
            tracing::debug!(%error, "cannot remove old logs");
        }
        Ok(self.start(&mut state, Arc::new(run), document, Mode::Ask))
    }
}

/// Switches the journal to the new document. If it is the same as before, it is applied once more.
fn switch_journal(state: &mut super::State, opened: Option<Opened>, generation: Generation) -> std::io::Result<()> {
    if let Some(opened) = opened {
        return state.journal.begin(opened);
    }
    state.journal.raise(generation)?;
    // A document that was stopped for another one has failed although no step has.
    let has_failed = matches!(state.journal.facts().finished, Some((ConfigPhase::Failed, _)));
    if has_failed || state.journal.facts().failed.is_some() { state.journal.resumed() } else { Ok(()) }
}

/// Runs on a separate thread, so that the agent can answer other requests meanwhile.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApplyRefusal> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ApplyRefusal::Journal(std::io::Error::other(error)))
}
