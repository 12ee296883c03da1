//! Compares the next document of one node with its machine, for `plan --diff`. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{EarlierAddition, Observed};
use muster_cloudinit::edit::{Found, describe_copy};
use muster_cloudinit::{Class, Document, Execution, FileStep, Purpose, Step, StepKind};
use muster_types::Redacted;

use super::copy_diff::CopyDiff;
use super::file_diff::{Difference, File, compare, decode, mark_unknown, written};
use super::literal_secrets::mask;
use crate::compile::DesiredNode;
use crate::content::Contents;
use crate::inspect::foreign_data::host_of;
use crate::planning::edits::PlannedEdit;
use crate::planning::edits::answer::findings;
use crate::planning::edits::previews::manifests;
use crate::planning::edits::previews::respondent::Respondent;
use crate::{DesiredState, EngineConfig, Prepared};

const NOT_JOINED: &str = "their content depends on nodes that have not joined yet";

/// With their paths. `None` is for what cannot be compared.
pub(super) type Differences = BTreeSet<(Option<String>, Difference)>;

struct NodeDiff<'a> {
    config: &'a EngineConfig,
    contents: &'a Contents,
    planned: &'a PlannedEdit,
    respondent: Respondent<'a>,
    is_existing_host: bool,
    /// The steps that may run, with marks for what is not known yet.
    steps: Vec<Step>,
}

/// The error says why the node cannot be compared.
pub(super) async fn of(
    config: &EngineConfig,
    (desired_state, contents): (&dyn DesiredState, &Contents),
    prepared: &Prepared,
    node: &DesiredNode,
) -> Result<Differences, String> {
    let planned = prepared.edits.of(&node.name).ok_or(NOT_JOINED)?;
    let other = prepared.edits.other_guess(desired_state, &prepared.observation.records, &node.name);
    let other = other.ok_or(NOT_JOINED)?.document;
    let mut steps = marked(&planned.edit.next, &other).ok_or(NOT_JOINED)?;
    if let Some(preview) = planned.answer.preview() {
        steps.retain(|step| !preview.skipped.contains(&step.hash));
    }

    let respondent = Respondent::of(config, prepared, node, planned.is_new);
    let is_existing_host = host_of(node).is_some();
    let diff = NodeDiff { config, contents, planned, respondent, is_existing_host, steps };
    let manifests = match diff.respondent {
        Respondent::Agent(_) | Respondent::Program(_) => {
            manifests::for_node(contents, prepared, &node.name, &planned.edit)?
        }
        Respondent::NewMachine | Respondent::OlderAgent | Respondent::Nobody => BTreeMap::new(),
    };
    let observed = diff.observe(other, &manifests).await?;

    let mut differences = diff.of_files(&observed).await?;
    differences.extend(diff.of_preview());
    differences.extend(diff.of_other_steps(&observed));
    Ok(differences)
}

impl NodeDiff<'_> {
    /// A host that is added has answered for the first guesses already.
    async fn observe(&self, other_guess: Document, manifests: &BTreeMap<String, String>) -> Result<Observed, String> {
        let next = &self.planned.edit.next;
        let known = self.planned.answer.preview().and_then(|preview| preview.observed.clone());
        let mut documents = Vec::from_iter(known.is_none().then(|| next.clone()));
        documents.extend((other_guess != *next).then_some(other_guess));

        let asked = self.respondent.observe(self.config, &documents, manifests).await?;
        let mut answers = known.into_iter().chain(asked);
        let mut observed = answers.next().ok_or("its answer is incomplete")?;
        for (id, others) in answers.flat_map(|other| other.steps) {
            for (first, second) in observed.steps.get_mut(&id).into_iter().flatten().zip(others) {
                let marked = mark_unknown(first.text.as_bytes(), second.text.as_bytes());
                first.text = String::from_utf8_lossy(&marked).trim_end().replace("known later", "known-later");
            }
        }
        Ok(observed)
    }

    /// Written and copied files, line by line.
    async fn of_files(&self, observed: &Observed) -> Result<Differences, String> {
        let found = findings(observed).steps;
        let mut by_path: BTreeMap<&str, Vec<(&Step, &FileStep)>> = BTreeMap::new();
        let mut copies = Vec::new();
        for step in &self.steps {
            match (&step.kind, observed.steps.get(step.id.as_str())) {
                (StepKind::File(file), _) => by_path.entry(&file.path).or_default().push((step, file)),
                (StepKind::Copy(copy), Some(found)) => copies.push(CopyDiff::new(self.contents, copy, found)),
                _ => {}
            }
        }
        let is = |step: &Step, state| found.get(step.id.as_str()) == Some(&state);
        by_path.retain(|_, steps| steps.iter().any(|(step, file)| file.append || !is(step, Found::Same)));

        let existing = by_path.iter().filter(|(_, steps)| !steps.iter().any(|(step, _)| is(step, Found::Missing)));
        let paths: Vec<&str> = existing.map(|(path, _)| *path).chain(copies.iter().flat_map(CopyDiff::paths)).collect();
        let present = self.present_files(&paths).await?;

        let redactor = &self.config.redactor;
        let mut differences = Differences::new();
        for (path, steps) in by_path {
            let old = present.get(path);
            let new = steps.into_iter().fold(old.cloned(), |before, (step, file)| {
                Some(written(before, file, self.earlier_addition(step, file).as_ref(), self.is_existing_host))
            });
            let difference = new.and_then(|new| compare(path, old, &new, redactor));
            differences.extend(difference.map(|difference| (Some(path.to_owned()), difference)));
        }
        for copy in &copies {
            let found = copy.differences(&present, self.is_existing_host, redactor);
            differences.extend(found.into_iter().map(|(path, difference)| (Some(path), difference)));
        }
        Ok(differences)
    }

    /// A machine that cannot be asked before its upgrade is taken to have the files of its recorded document.
    async fn present_files(&self, paths: &[&str]) -> Result<BTreeMap<String, File>, String> {
        let mut files = BTreeMap::new();
        if matches!(self.respondent, Respondent::OlderAgent) {
            let applied = self.planned.edit.applied.as_ref().ok_or("its agent has to be upgraded first")?;
            for file in applied.files() {
                let before = files.remove(&file.path);
                files.insert(file.path.clone(), written(before, file, None, false));
            }
            return Ok(files);
        }

        for (path, found) in self.respondent.read_files(self.config, paths).await? {
            files.insert(path, decode(found).ok_or("its answer cannot be parsed")?);
        }
        Ok(files)
    }

    /// The text that an appending step replaces.
    fn earlier_addition(&self, step: &Step, file: &FileStep) -> Option<EarlierAddition> {
        if !file.append {
            return None;
        }
        if let Some(preview) = self.planned.answer.preview() {
            return preview.reply.additions.get(step.id.as_str()).cloned();
        }
        let StepKind::File(old) = &self.planned.edit.applied.as_ref()?.step(step.id.as_str())?.kind else {
            return None;
        };
        old.append.then(|| EarlierAddition { content: Redacted::new(old.content.clone()), offset: None })
    }

    fn of_preview(&self) -> Differences {
        let answer = &self.planned.answer;
        let mut differences: Differences =
            answer.refusals().iter().map(|(text, _)| (None, self.summary(&format!("refused: {text}")))).collect();
        for removal in answer.preview().into_iter().flat_map(|preview| &preview.reply.removals) {
            if removal.path.is_some() {
                let summary = self.summary(&format!("{}: {}", removal.item, removal.effect));
                differences.insert((removal.path.clone(), summary));
            }
        }
        differences
    }

    fn of_other_steps(&self, observed: &Observed) -> Differences {
        let mut differences = Differences::new();
        let is_new_machine = matches!(self.respondent, Respondent::NewMachine);
        // These differences quote lines, which may have passwords.
        let mut quoted = BTreeSet::from(["/etc/fstab"]);
        let mut found: Vec<&muster_api::Difference> = observed.revocations.iter().collect();
        let mut unknown = Vec::new();
        for step in &self.steps {
            let observation = observed.steps.get(step.id.as_str());
            match &step.kind {
                StepKind::Copy(copy) if is_new_machine => {
                    differences
                        .insert((Some(copy.path.clone()), self.summary(&format!("new, {}", describe_copy(copy)))));
                }
                StepKind::File(_) | StepKind::Copy(_) => {}
                kind => {
                    if let StepKind::Lines(lines) = kind {
                        quoted.insert(&lines.path);
                    }
                    found.extend(observation.into_iter().flatten());
                }
            }
            let is_due = self.planned.answer.preview().is_some() || self.planned.edit.is_changed(step);
            if is_due && has_unknown_effects(step) {
                unknown.push(step.id.as_str());
            }
        }

        for muster_api::Difference { path, text, .. } in found {
            let text = self.config.redactor.cleaned(text);
            let summary = if quoted.contains(path.as_str()) { mask(&text) } else { text };
            differences.insert((Some(path.clone()), Difference { summary, diff: String::new() }));
        }
        if self.is_existing_host && !unknown.is_empty() {
            differences.insert((None, self.summary(&format!("not compared: the effects of {}", unknown.join(", ")))));
        }
        if observed.steps.is_empty() && !self.steps.is_empty() && !is_new_machine {
            let text = "not compared before the upgrade of the agent: accounts, packages, mounts, units and copies";
            differences.insert((None, self.summary(text)));
        }
        differences
    }

    fn summary(&self, text: &str) -> Difference {
        Difference { summary: self.config.redactor.cleaned(text), diff: String::new() }
    }
}

/// Whether it runs programs whose results the node cannot observe.
fn has_unknown_effects(step: &Step) -> bool {
    let runs_programs =
        step.execution() != Execution::Brief && !matches!(step.purpose(), Purpose::Packages | Purpose::Setting);
    runs_programs && step.class != Class::Converge || matches!(step.kind, StepKind::PowerState(_))
}

/// Marks the words in files that differ between the guesses. `None` if the guesses decide which steps there are.
fn marked(document: &Document, other: &Document) -> Option<Vec<Step>> {
    let mut steps = document.steps.clone();
    for (step, other) in steps.iter_mut().zip(&other.steps) {
        if let (StepKind::File(file), StepKind::File(other)) = (&mut step.kind, &other.kind) {
            file.content = mark_unknown(&file.content, &other.content);
        }
    }
    steps.iter().map(|step| &step.id).eq(other.steps.iter().map(|step| &step.id)).then_some(steps)
}
