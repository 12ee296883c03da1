//! Previews and applies documents on a simulated node. All steps of a document take effect at one instant.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{
    ApplyEvent, ApplyRequest, ConfigPhase, ConfigState, Kept, LogStream, Preview, PreviewRequest, Removal, StepOutcome,
};
use muster_cloudinit::{CloudConfig, Grant, Item, Step, StepHash, StepKind, Withheld, items, parse_document};
use muster_engine::LinkError;
use muster_types::NodeName;
use tokio::time::Instant;

use super::system::{Cause, Change, System};
use super::trial::Trial;

const BUSY: &str = "busy";
/// A file below it stays until the owner releases it.
const SHARED_FOLDER: &str = "/share/";

pub(super) struct Applier {
    pub(super) system: System,
    pub(super) history: Vec<Change>,
    pub(super) last: Option<LastRun>,
    pub(super) trial: Option<Trial>,
    pub(super) withheld: Withheld,
    /// The hash of the document whose revocations were carried out after the last run.
    pub(super) revoked: Option<String>,
    pub(super) revert_time: Duration,
    pub(super) kept: Vec<Kept>,
    done: BTreeSet<StepHash>,
}

/// A document as the owner has sent it.
#[derive(Clone)]
pub(super) struct Configuration {
    pub(super) hash: String,
    pub(super) document: CloudConfig,
}

pub(super) struct LastRun {
    pub(super) configuration: Configuration,
    /// The document without the withheld access.
    pub(super) effective: CloudConfig,
    /// The ids of the steps in which the two differ.
    pub(super) restricted: Vec<String>,
    pub(super) phase: ConfigPhase,
}

#[derive(Clone, Copy)]
struct RunOptions {
    at: Instant,
    cause: Cause,
    withholds_access: bool,
    repeats_reloads: bool,
    fails_command: bool,
}

impl Applier {
    pub(super) fn new(node: NodeName, revert_time: Duration) -> Self {
        Self {
            system: System::new(node),
            history: Vec::new(),
            last: None,
            trial: None,
            withheld: Withheld::default(),
            revoked: None,
            revert_time,
            kept: Vec::new(),
            done: BTreeSet::new(),
        }
    }

    pub(super) fn state(&self) -> Option<ConfigState> {
        if let Some(former) = self.reverting_to() {
            return Some(ConfigState { hash: former.hash.clone(), phase: ConfigPhase::Applying, steps: Vec::new() });
        }
        let last = self.last.as_ref()?;
        Some(ConfigState { hash: last.configuration.hash.clone(), phase: last.phase, steps: Vec::new() })
    }

    pub(super) fn preview(&self, request: &PreviewRequest) -> Preview {
        let document = parse_document(request.document.expose()).unwrap();
        let held: BTreeSet<&Grant> = self.system.rights.iter().map(|right| &right.grant).collect();
        let removal = |item: Item| Removal {
            item: item.to_string(),
            path: item.path().map(str::to_owned),
            effect: "it is deleted".to_owned(),
            interrupts_work: item.removal_interrupts_work(),
            opens_access: item.removal_opens_access(),
        };
        Preview {
            steps: document.steps.iter().filter(|step| self.is_due(step)).map(|step| step.id.to_string()).collect(),
            revoked: held
                .into_iter()
                .filter(|grant| !muster_cloudinit::managed_grants(&document.steps).contains(grant))
                .map(Grant::line)
                .collect(),
            removals: self.pruned_files(&document).into_iter().map(removal).collect(),
            ..Preview::default()
        }
    }

    /// With `fails_command`, the document's first command fails, even if it has run before.
    pub(super) fn apply(&mut self, request: &ApplyRequest, fails_command: bool) -> Result<Vec<ApplyEvent>, LinkError> {
        self.admit_document(request.is_on_trial)?;
        let document = parse_document(&request.document).unwrap();
        let options = RunOptions {
            at: Instant::now(),
            cause: Cause::Document,
            withholds_access: request.withholds_access,
            repeats_reloads: request.reload,
            fails_command,
        };
        Ok(self.run(Configuration { hash: request.hash.clone(), document }, options))
    }

    /// Applies a document that the node has completed before, without the access that has ended since.
    pub(super) fn return_to(&mut self, mut configuration: Configuration, cause: Cause, at: Instant) {
        configuration.document.prunes = true;
        let options = RunOptions { at, cause, withholds_access: true, repeats_reloads: false, fails_command: false };
        self.run(configuration, options);
    }

    /// The current configuration, unless it has failed.
    pub(super) fn complete_configuration(&self) -> Option<Configuration> {
        self.last.as_ref().filter(|last| last.phase == ConfigPhase::Done).map(|last| last.configuration.clone())
    }

    /// Makes the node report a document that no owner has sent.
    pub(super) fn tamper(&mut self) {
        self.done.clear();
        if let Some(last) = &mut self.last {
            "something else".clone_into(&mut last.configuration.hash);
            last.phase = ConfigPhase::Done;
        }
    }

    /// Makes the step with this id run again.
    pub(super) fn damage(&mut self, id: &str) {
        if let Some(step) = self.last.as_ref().and_then(|last| last.effective.step(id)) {
            self.done.remove(&step.hash);
        }
    }

    pub(super) fn record(&mut self, at: Instant, cause: Cause, work: Vec<String>) {
        self.history.push(Change { at, cause, work, after: Arc::new(self.system.clone()) });
    }

    fn is_due(&self, step: &Step) -> bool {
        !self.done.contains(&step.hash) || !self.system.has_rights_of(step)
    }

    fn pruned_files(&self, document: &CloudConfig) -> Vec<Item> {
        if !document.prunes {
            return Vec::new();
        }
        let wanted = items(&document.steps);
        self.system.files.keys().cloned().map(Item::File).filter(|item| item.has_left(&wanted)).collect()
    }

    fn run(&mut self, configuration: Configuration, options: RunOptions) -> Vec<ApplyEvent> {
        let mut effective = configuration.document.clone();
        let restricted = if options.withholds_access { self.withheld.restrict(&mut effective) } else { Vec::new() };
        if restricted.is_empty() {
            self.withheld = Withheld::default();
        }
        self.revoked = None;
        self.done.retain(|hash| effective.steps.iter().any(|step| step.hash == *hash));

        let mut work = Vec::new();
        for item in self.pruned_files(&effective) {
            self.system.files.remove(item.path().unwrap());
            if let Some(path) = item.path().filter(|path| path.starts_with(SHARED_FOLDER)) {
                let (item, shared_file) = (item.to_string(), Some(path.to_owned()));
                self.kept.push(Kept { item, recipe: None, reason: "it is shared".to_owned(), shared_file });
            }
            work.push(item.to_string());
        }

        let total = effective.steps.len();
        let mut events = Vec::new();
        let mut phase = ConfigPhase::Done;
        for (index, step) in effective.steps.iter().enumerate() {
            let outcome = self.run_step(step, options);
            events.push(ApplyEvent::Started { step: step.id.to_string(), index, total, timeout_ms: None });
            events.extend(result_events(step, outcome));
            if outcome != StepOutcome::Unchanged {
                work.push(step.id.to_string());
            }
            if outcome == StepOutcome::Failed {
                phase = ConfigPhase::Failed;
                break;
            }
        }
        // Access also ends after a failure.
        self.system.restrict_to(&effective.steps);

        events.push(ApplyEvent::Finished { hash: configuration.hash.clone(), phase, changed: work.len(), total });
        self.last = Some(LastRun { configuration, effective, restricted, phase });
        self.record(options.at, options.cause, work);
        events
    }

    fn run_step(&mut self, step: &Step, options: RunOptions) -> StepOutcome {
        let must_fail = options.fails_command && matches!(step.kind, StepKind::Command(_));
        let is_repeated = options.repeats_reloads && matches!(step.kind, StepKind::Reload(_));
        if !must_fail && !is_repeated && !self.is_due(step) {
            return StepOutcome::Unchanged;
        }
        if must_fail || !self.system.run(step) {
            self.done.remove(&step.hash);
            return StepOutcome::Failed;
        }
        self.done.insert(step.hash.clone());
        StepOutcome::Done
    }
}

pub(super) fn refusal(code: &str, message: &str) -> LinkError {
    LinkError::Refused {
        code: code.to_owned(),
        message: message.to_owned(),
        hint: String::new(),
        temporary: code == BUSY,
    }
}

pub(super) fn busy() -> LinkError {
    refusal(BUSY, "another document is not complete")
}

fn result_events(step: &Step, outcome: StepOutcome) -> Vec<ApplyEvent> {
    let id = step.id.to_string();
    let mut events = Vec::new();
    if matches!(step.kind, StepKind::Command(_)) {
        events.push(ApplyEvent::Output {
            step: id.clone(),
            stream: LogStream::Stdout,
            text: "some words\n".to_owned(),
        });
    }
    if outcome == StepOutcome::Failed {
        let message = "the command failed".to_owned();
        events.push(ApplyEvent::Failed { step: id, exit_code: Some(1), message, log: vec!["oh no".to_owned()] });
    } else {
        events.push(ApplyEvent::Done { step: id, outcome, duration_ms: 1 });
    }
    events
}
