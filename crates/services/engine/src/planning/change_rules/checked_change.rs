//! Finds the rules of recipes and the validators that the edit of a node concerns. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{ConfigPhase, Origins, RecipeRules, RecipeVars, StatusReply};
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Class, CloudConfig, FileStep, Purpose, Step, StepId, StepKind, migrations};
use muster_plan::{Action, Verb};
use muster_store::NodeRecord;

use super::recorded_vars::{self, InstalledRecipe};
use crate::agents::link::Replies;
use crate::compile::Rendered;
use crate::inspect::observe::Observation;
use crate::stored::{self, Applied};

/// What is known of a machine before its change. The default is a new machine.
#[derive(Clone, Copy, Default)]
pub(crate) struct Before<'a> {
    pub(crate) record: Option<&'a NodeRecord>,
    pub(crate) status: Option<&'a StatusReply>,
    pub(crate) fails_health_checks: bool,
    /// Whether the change returns it to an earlier version.
    pub(crate) is_rollback: bool,
}

/// An edit as checks and validators see it, with the repairs that the node makes besides.
pub(crate) struct CheckedChange {
    pub(super) old: CloudConfig,
    pub(super) new: CloudConfig,
    pub(crate) origins: Origins,
    /// The variables of those recipes for which they are known.
    pub(super) old_vars: BTreeMap<String, RecipeVars>,
    /// The recipes with checks that the node has now. Empty unless the edit is a rollback.
    installed: BTreeMap<String, InstalledRecipe>,
    /// The hash of the document that a failed or killed run has left in place of `old`.
    pub(super) unrecorded: Option<String>,
    /// The steps of the new document that may run.
    running: BTreeSet<StepId>,
    /// The positions in `new` of the steps that write each path.
    writers: BTreeMap<String, Vec<usize>>,
    /// See [`NodeEdit::copied_files`].
    copied_files: BTreeSet<String>,
    /// Whether the node keeps the document that it has.
    pub(super) is_repair: bool,
    /// Whether its last configuration or its health checks have failed.
    pub(crate) is_failing: bool,
    /// Whether no configuration has ever succeeded on the machine.
    pub(crate) is_first: bool,
}

pub(super) fn file_of(step: &Step) -> Option<&FileStep> {
    if let StepKind::File(file) = &step.kind { Some(file) } else { None }
}

/// The document as the `check` of a recipe sees it, with files that show the versions of its software.
fn for_checks(document: &CloudConfig) -> CloudConfig {
    let mut document = document.clone();
    let mut files = Vec::new();
    for step in &document.steps {
        files.extend(migrations::setup_file(step));
        if let StepKind::Pip(pip) = &step.kind {
            files.push(pip.requirements_file());
        }
    }
    document.steps.splice(..0, files.into_iter().map(Step::of_file));
    document
}

impl<'a> Before<'a> {
    pub(crate) fn planned(observation: &'a Observation, replies: &'a Replies, action: &Action) -> Self {
        if matches!(action.verb, Verb::Create | Verb::Replace) {
            return Self::default();
        }
        Self {
            record: observation.records.get(&action.node),
            status: replies.get(&action.node).and_then(|reply| reply.as_ref().ok()),
            fails_health_checks: !action.failing.is_empty(),
            is_rollback: false,
        }
    }
}

impl CheckedChange {
    /// For a document that the plan has no edit for. `None` if there are no rules.
    pub(crate) fn of_document(before: Before<'_>, rendered: &Rendered) -> Option<Self> {
        if rendered.origins.rules.is_empty() && !before.is_rollback {
            return None;
        }
        let applied = before.record.map_or(Applied::Nothing, stored::applied);
        Self::new(before, rendered, &NodeEdit::between(applied, &rendered.document))
    }

    /// `edit` leads from the record of `before` to `rendered`. `None` if there are no rules.
    pub(crate) fn new(before: Before<'_>, rendered: &Rendered, edit: &NodeEdit) -> Option<Self> {
        let hash = rendered.document.hash();
        let recorded = before.record.and_then(|record| record.document_hash.as_ref());
        let config = before.status.and_then(|status| status.config.as_ref());
        // A failed or killed run has left this document, so any file may differ from the record.
        let unrecorded = config.map(|it| &it.hash).filter(|found| Some(*found) != recorded && *found != hash);
        let vars_of = |hash: &String| recorded_vars::of_document(before.record?, hash);
        let installed_with = |hash: &String| recorded_vars::installed(before.record?, hash);
        let installed = unrecorded.or(recorded).filter(|_| before.is_rollback).and_then(installed_with);
        if rendered.origins.rules.is_empty() && installed.is_none() {
            return None;
        }

        let new = for_checks(&edit.next);
        let old = edit.applied.as_deref().map(for_checks).unwrap_or_default();
        let added_files = new.steps.len() - edit.next.steps.len();
        let known: BTreeSet<_> = old.steps.iter().map(|step| &step.hash).collect();
        let drifted: BTreeSet<&str> = before.status.iter().flat_map(|it| &it.drifted).map(String::as_str).collect();
        let mut running = BTreeSet::new();
        let mut repaired: Vec<&Step> = Vec::new();
        let mut writers: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (position, step) in new.steps.iter().enumerate() {
            if let Some(path) = step.file() {
                writers.entry(path.clone()).or_default().push(position);
            }

            // A step changes with the steps that it watches, so only their repairs have to be looked for.
            let is_changed = if position < added_files { !known.contains(&step.hash) } else { edit.is_changed(step) };
            if is_changed {
                running.insert(step.id.clone());
            } else if drifted.contains(step.id.as_str())
                || file_of(step).is_some() && unrecorded.is_some()
                || step.kind.watcher().is_some() && repaired.iter().any(|earlier| step.watches(earlier))
            {
                running.insert(step.id.clone());
                repaired.push(step);
            }
        }

        Some(Self {
            running,
            writers,
            copied_files: edit.copied_files.clone(),
            old_vars: unrecorded.and_then(vars_of).or_else(|| vars_of(recorded?)).unwrap_or_default(),
            installed: installed.unwrap_or_default(),
            unrecorded: unrecorded.cloned(),
            is_repair: recorded.is_some_and(|recorded| recorded == hash) && unrecorded.is_none(),
            is_failing: before.fails_health_checks || config.is_some_and(|it| it.phase != ConfigPhase::Done),
            is_first: recorded.is_none() && config.is_none_or(|it| it.phase != ConfigPhase::Done),
            origins: rendered.origins.clone(),
            old,
            new,
        })
    }

    pub(super) fn runs(&self, step: &Step) -> bool {
        self.running.contains(&step.id)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Step> {
        self.new.steps.iter().filter(|step| self.runs(step))
    }

    /// The steps of the new document that write this path.
    pub(super) fn writers_of(&self, path: &str) -> impl Iterator<Item = &Step> {
        self.writers.get(path).into_iter().flatten().map(|position| &self.new.steps[*position])
    }

    /// The files that the node deletes.
    pub(super) fn deleted(&self) -> BTreeSet<&String> {
        let wanted: BTreeSet<&String> = self.new.steps.iter().filter_map(Step::file).collect();
        let whole = self.old.steps.iter().filter_map(file_of).filter(|file| !file.append).map(|file| &file.path);
        let links = self.old.steps.iter().filter(|step| matches!(step.kind, StepKind::Link(_))).filter_map(Step::file);
        let left = whole
            .chain(links)
            .filter(|path| self.new.prunes && !wanted.contains(path) && !self.copied_files.contains(*path));
        left.chain(self.running().filter(|step| matches!(step.kind, StepKind::Absent(_))).filter_map(Step::file))
            .collect()
    }

    pub(super) fn changed_paths(&self) -> BTreeSet<&String> {
        self.running().filter_map(Step::file).chain(self.deleted()).collect()
    }

    /// Whether the two documents differ in this file; restoring it after a change by hand does not count.
    pub(super) fn changes_file(&self, path: &String) -> bool {
        let versions = |document: &CloudConfig| -> Vec<_> {
            document.steps.iter().filter(|step| step.file() == Some(path)).map(|step| step.hash.clone()).collect()
        };
        versions(&self.old) != versions(&self.new)
    }

    pub(super) fn is_of(&self, recipe: &str, step: &Step) -> bool {
        let has = |name: &String| self.origins.recipes.get(name).is_some_and(|owner| owner == recipe);
        step.file().map_or_else(|| step.effects().iter().any(|effect| has(&effect.item.to_string())), has)
    }

    /// Whether the node has had the recipe before.
    pub(super) fn has_had(&self, recipe: &str) -> bool {
        let is_lasting = |step: &Step| {
            file_of(step).is_some()
                || step.class == Class::Converge && matches!(step.purpose(), Purpose::Software | Purpose::Service)
        };
        self.old_vars.contains_key(recipe)
            || self.old.steps.iter().any(|step| is_lasting(step) && self.is_of(recipe, step))
    }

    /// The recipes with rules whose variables or steps change.
    pub(super) fn recipes(&self) -> impl Iterator<Item = (&String, &RecipeRules)> {
        self.origins.rules.recipes.iter().filter(|(recipe, rules)| {
            let has_other_vars = self.old_vars.get(*recipe).is_some_and(|old| *old != rules.vars);
            has_other_vars && !self.is_repair || self.running().any(|step| self.is_of(recipe, step))
        })
    }

    /// The recipes whose checks have to run.
    pub(super) fn checked_recipes(&self) -> impl Iterator<Item = (&String, &RecipeRules)> {
        self.recipes().filter(|(_, rules)| !rules.checks.is_empty() && !self.is_urgent_repair())
    }

    /// The installed recipes that a rollback changes, and whose checks have to judge the way back.
    pub(super) fn returning_recipes(&self) -> impl Iterator<Item = (&String, &InstalledRecipe)> {
        self.installed.iter().filter(|(recipe, installed)| {
            let stays = self.origins.recipes.values().any(|owner| owner == *recipe);
            let changes = self.recipes().any(|(changed, _)| changed == *recipe)
                || self.running().any(|step| self.is_of(recipe, step))
                || installed.paths.iter().any(|path| self.changes_file(path));
            stays && changes && !self.is_repair
        })
    }

    /// The paths whose validators have to run. A file may include any other one of its recipe or group.
    pub(super) fn validated_paths(&self) -> Vec<&String> {
        let changed = self.changed_paths().into_iter().chain(self.running_copies());
        let owners: BTreeSet<_> = changed.map(|path| self.origins.recipes.get(path)).collect();
        let deletes = !self.deleted().is_empty();
        let paths = self.origins.rules.validators.keys().filter(|_| !self.is_urgent_repair());
        paths.filter(|path| deletes || owners.contains(&self.origins.recipes.get(*path))).collect()
    }

    /// Whether a validator may read a copy that changes. The owner cannot show it one, so the node has to get it first.
    pub(crate) fn validates_copies(&self) -> bool {
        let owners: BTreeSet<_> = self.running_copies().map(|path| self.origins.recipes.get(path)).collect();
        self.validated_paths().into_iter().any(|path| owners.contains(&self.origins.recipes.get(path)))
    }

    fn running_copies(&self) -> impl Iterator<Item = &String> {
        self.running().filter_map(Step::copy).map(|copy| &copy.path)
    }

    /// A failing node gets back what it had, and nobody is asked.
    fn is_urgent_repair(&self) -> bool {
        self.is_repair && self.is_failing
    }

    /// Whether a variable has another value than before; `None` if that is unknown.
    pub(super) fn changes_var(&self, recipe: &str, name: &str) -> Option<bool> {
        let new = self.origins.rules.recipes.get(recipe).and_then(|rules| rules.vars.get(name));
        if self.is_repair || new.is_none() {
            return Some(false);
        }
        Some(Some(self.old_vars.get(recipe)?.get(name)?) != new)
    }

    /// The steps and variables that cannot be reverted, each with its reason.
    pub(crate) fn irreversible(&self) -> BTreeMap<String, String> {
        let mut marked = self.origins.rules.irreversible.clone();
        marked.retain(|id, _| self.running.iter().any(|step| step.as_str() == id));

        for (recipe, rules) in self.recipes().filter(|(recipe, _)| self.has_had(recipe)) {
            for (name, reason) in &rules.irreversible {
                let reason = match self.changes_var(recipe, name) {
                    Some(false) => continue,
                    Some(true) => reason.clone(),
                    None => format!("its former value is not recorded; if it changes, {reason}"),
                };
                marked.insert(format!("{recipe}/{name}"), reason);
            }
        }
        marked
    }
}
