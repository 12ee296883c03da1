//! Finds what a plan changes only because templates have other results than in the cluster's current version. Pure.

use std::collections::BTreeMap;

use muster_cloudinit::{Class, Document, Step, StepId, StepKind};
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind};

use crate::compile::Compiled;
use crate::planning::prepared::Prepared;

const NAME: &str = "templates";
const CAUSE: &str = "a template now has Ansible's result";
const KEEP: &str = "write the template so that it has its former result, as the upgrade notes show";

type Steps<'a> = BTreeMap<&'a StepId, &'a Step>;

impl Prepared {
    /// Takes the file of the plan with the former results, and with today's. A changed file asks. A changed command or machine is refused.
    pub fn changed_results(&self, files: Option<&[Compiled; 2]>) -> Vec<ResourceChange> {
        let entry =
            |reason: String| ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, NAME, reason);
        let asking = |reason: String| entry(reason).with_risk(Risk::INTERRUPTS_WORK);
        let refused = |what: &str, node: &NodeName| ResourceChange {
            is_refused: true,
            ..entry(format!("{CAUSE}, which would {what}; {KEEP}")).on(node)
        };

        let Some(files) = files else {
            return vec![asking("templates now have Ansible's results, which may be among the changes".to_owned())];
        };
        let mut changes = Vec::new();
        if files[0].content_hash != files[1].content_hash {
            changes.push(asking(format!("{CAUSE}, which changes the settings of the cluster or of a group")));
        }
        let existing = self.observation.existing();
        let [former_machines, machines] = files.each_ref().map(|file| {
            let desired = file.desired(&existing, &self.overrides.scaled);
            desired.into_iter().map(|node| (node.name, node.machine_hash)).collect::<BTreeMap<_, _>>()
        });

        for action in self.plan.actions().iter().filter(|action| action.verb != Verb::Keep) {
            let node = &action.node;
            let Some(edit) = self.edits.of(node).map(|planned| &planned.from_record) else { continue };
            let Some(applied) = &edit.applied else { continue };
            let [Some(former), Some(today)] = files.each_ref().map(|file| self.edits.guess(file, node)) else {
                continue;
            };
            let [applied, next, mut former, mut today] =
                [applied, &edit.next, &former.document, &today.document].map(steps_by_id);
            // The user may have rewritten a template since the version that was compared.
            today.retain(|id, _| !former.get(id).is_some_and(|step| has(&next, step)));
            former.retain(|_, step| !has(&next, step));

            let repeated = without(&former, &today).find(|step| has(&applied, step) && is_other_command(step, &today));
            let added = without(&today, &former).filter(|step| !has(&applied, step));
            let dropped = former.values().copied().filter(|step| has(&applied, step) && !today.contains_key(&step.id));
            let changed: Vec<&str> = added.chain(dropped).map(|step| step.id.as_str()).collect();
            if let Some(step) = repeated {
                changes.push(refused(&format!("run {} again", step.id), node));
            } else if action.verb == Verb::Replace && former_machines.get(node) != machines.get(node) {
                changes.push(refused("replace the machine", node));
            } else if !changed.is_empty() {
                changes.push(asking(format!("{CAUSE}, which changes {}", changed.join(", "))).on(node));
            }
        }
        changes
    }
}

fn steps_by_id(document: &Document) -> Steps<'_> {
    document.steps.iter().map(|step| (&step.id, step)).collect()
}

fn has(steps: &Steps<'_>, step: &Step) -> bool {
    steps.get(&step.id).is_some_and(|own| own.hash == step.hash)
}

fn without<'a>(steps: &'a Steps<'_>, others: &'a Steps<'_>) -> impl Iterator<Item = &'a Step> {
    steps.values().copied().filter(move |step| !has(others, step))
}

/// A reload also changes with its files, and is meant to run then.
fn is_other_command(former: &Step, today: &Steps<'_>) -> bool {
    match (&former.kind, today.get(&former.id).map(|step| &step.kind)) {
        (StepKind::Reload(former), Some(StepKind::Reload(today))) => former.text != today.text,
        _ => matches!(former.class, Class::Once { .. }),
    }
}
