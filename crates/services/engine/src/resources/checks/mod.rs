//! Adds to a plan what the checks of recipes and the validators of files say, and marks what cannot be reverted.

use std::collections::BTreeMap;

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use muster_api::Condition;
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, fold};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::agents::script::{Access, NodeScript};
use crate::compile::DesiredNode;
use crate::compile::{OtherAddresses, Rendered};
use crate::inspect::foreign_data::host_of;
use crate::inspect::protection::{holds_data, is_protected};
use crate::planning::change_rules::checked_change::{Before, CheckedChange};
use crate::planning::change_rules::examination::{self, Examiner, Scope};
use crate::planning::change_rules::finding::{Finding, Verdict};
use crate::planning::change_rules::stages;
use crate::planning::change_rules::together::Together;
use crate::{EngineError, Extent};

pub(super) struct Checks;

/// What the rules say about the change of one node.
#[derive(Default)]
pub(super) struct Review {
    findings: Vec<Finding>,
    /// What only the run can decide, as text for people.
    postponed: Vec<String>,
    /// The reasons by step or variable.
    irreversible: BTreeMap<String, String>,
    is_failing: bool,
    is_survey: bool,
    is_protected: bool,
}

/// A node that the plan changes.
struct Candidate<'a> {
    inputs: PlanInputs<'a>,
    node: &'a DesiredNode,
    action: &'a Action,
}

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Checks {
    type Seen = Vec<(NodeName, Review)>;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        let nodes: BTreeMap<_, _> = inputs.prepared.desired.iter().map(|node| (&node.name, node)).collect();
        let mut work = Vec::new();
        for action in inputs.prepared.plan.actions() {
            let Some(&node) = nodes.get(&action.node) else { continue };
            let has_machine = match action.verb {
                Verb::Configure | Verb::Start => true,
                Verb::Create | Verb::Replace => host_of(node).is_some(),
                Verb::Keep | Verb::Remove => false,
            };
            if has_machine {
                let candidate = Candidate { inputs, node, action };
                work.push(async move { (node.name.clone(), candidate.review().await) });
            }
        }
        Ok(stream::iter(work).buffered(inputs.engine.config.concurrency_max).collect().await)
    }

    fn plan(&self, inputs: PlanInputs<'a>, mut seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        if inputs.desired_state.is_rollback() {
            postpone_own_faults(&inputs.prepared.desired, &mut seen);
        }
        let prepared = inputs.prepared;
        let mut plan = ResourcePlan::default();
        let mut postponed: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
        let mut warnings: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
        let mut add = |node: &NodeName, review: &Review, finding: &Finding| {
            // What a survey says of a node that stays as it is must not stop the others.
            let is_changed = |action: &Action| action.node == *node && action.verb != Verb::Keep;
            if finding.verdict != Verdict::Warning && prepared.actions().iter().any(is_changed) {
                return Some(review.entry(node, finding, prepared.overrides.extent));
            }
            warnings.entry(finding.text.clone()).or_default().push(node.clone());
            None
        };
        for (node, finding) in &prepared.survey_findings {
            let is_protected = prepared.observation.records.get(node).is_some_and(holds_data);
            plan.changes.extend(add(node, &Review { is_protected, is_survey: true, ..Review::default() }, finding));
        }
        for (node, review) in seen {
            plan.changes.extend(review.findings.iter().filter_map(|finding| add(&node, &review, finding)));
            for (name, reason) in review.irreversible {
                plan.changes.push(ResourceChange { irreversible: true, ..update(name, reason).on(&node) });
            }
            for text in review.postponed {
                postponed.entry(text).or_default().push(node.clone());
            }
        }

        plan.warnings.extend(warnings.iter().map(|(text, nodes)| format!("{}: {text}", fold(nodes))));
        for (text, nodes) in postponed {
            plan.warnings.push(format!("the check of {} has to wait for the run: {text}", fold(&nodes)));
        }
        plan.changes.extend(prepared.together.iter().filter(|set| set.files_first).map(files_first));
        Ok(plan)
    }

    async fn plan_removal(&self, _: RemovalInputs<'a>) -> Vec<ResourceChange> {
        // No recipe can refuse the end of its cluster.
        Vec::new()
    }

    async fn conditions(&self, _: HealthInputs<'a>) -> Vec<Condition> {
        // The checks judge changes, and have no state.
        Vec::new()
    }
}

impl Review {
    fn entry(&self, node: &NodeName, finding: &Finding, extent: Extent) -> ResourceChange {
        let entry = finding.entry(node);
        match finding.verdict {
            Verdict::Unknown if finding.is_about_way_back() => entry,
            // The check of a recipe needs its software, which the edit may be meant to repair. Surveys and validators do not.
            Verdict::Unknown if !self.is_failing && (self.is_survey || finding.is_of_validator()) => {
                ResourceChange { is_refused: true, risk: Risk::NONE, ..entry }
            }
            Verdict::Unknown | Verdict::Risk(_) if extent == Extent::Nodes => {
                let reason = format!("{}; only `muster up` can ask about that", entry.reason);
                ResourceChange { is_refused: true, risk: Risk::NONE, reason, ..entry }
            }
            Verdict::Risk(risk) if risk.loses_data && self.is_protected => entry.destroying_data_of(node),
            Verdict::Unknown if self.is_protected && !finding.is_of_validator() => {
                ResourceChange { risk: entry.risk, ..entry.destroying_data_of(node) }
            }
            _ => entry,
        }
    }
}

impl Candidate<'_> {
    async fn review(&self) -> Review {
        let PlanInputs { engine, desired_state, prepared } = self.inputs;
        let name = &self.node.name;
        let before = Before::planned(&prepared.observation, &prepared.replies, self.action);
        let before = Before { is_rollback: desired_state.is_rollback(), ..before };
        let record = prepared.observation.records.get(name);
        let mut review = Review {
            is_protected: record.is_some_and(|record| holds_data(record) || is_protected(record, self.node)),
            irreversible: self.irreversible_tasks(),
            ..Review::default()
        };

        // The system of a host without an agent is only among the guesses, and so are the nodes that a follower will
        // list.
        let is_known = before.status.is_some() && !self.action.follows;
        let Some(planned) = prepared.edits.of(name) else { return review };
        let exact = planned.without_guesses().filter(|_| is_known);
        let (rendered, edit) = exact.unwrap_or((&planned.rendered, &planned.edit));
        let Some(change) = CheckedChange::new(before, rendered, edit) else { return review };

        review.is_failing = change.is_failing;
        let marked = change.irreversible().into_iter().filter(|_| before.record.is_some());
        review.irreversible.extend(marked.map(|(name, reason)| (name, engine.config.redactor.cleaned(&reason))));
        if !examination::is_needed(&change) {
            return review;
        }
        let Some(findings) = self.examine(&change, before).await else {
            review.postponed.push("its agent does not answer".to_owned());
            return review;
        };

        let records = &prepared.observation.records;
        let other = exact.is_none().then(|| prepared.edits.other_guess(desired_state, records, name)).flatten();
        let has_guesses = exact.is_none() && other.as_ref().is_none_or(|other| other.document != rendered.document);
        let repeated = match other.map(Box::new).filter(|_| has_guesses) {
            Some(other) => self.with_other_guess(before, &other, &findings).await,
            None => Vec::new(),
        };
        let may_pass_later = self.may_pass_later(&change, &findings);
        for finding in findings {
            let entry = finding.entry(name);
            let cause = if has_guesses && entry.is_refused && !repeated.contains(&finding) {
                "with guesses for new nodes"
            } else if finding.is_about_file() && may_pass_later {
                "without the new packages, accounts, mounts or certificates"
            } else {
                review.findings.push(finding);
                continue;
            };
            review.postponed.push(format!("{cause}, the configuration {} fails: {}", entry.name, entry.reason));
        }
        review
    }

    /// The refusals of checks with other guesses. One that has the same words does not depend on them.
    async fn with_other_guess(&self, before: Before<'_>, other: &Rendered, findings: &[Finding]) -> Vec<Finding> {
        let is_refusal = |finding: &Finding| finding.verdict == Verdict::Refused;
        let change = findings.iter().any(is_refusal).then(|| CheckedChange::of_document(before, other)).flatten();
        let Some(change) = change else { return Vec::new() };
        self.examine(&change, before).await.into_iter().flatten().filter(is_refusal).collect()
    }

    /// `None` if the machine cannot be asked.
    async fn examine(&self, change: &CheckedChange, before: Before<'_>) -> Option<Vec<Finding>> {
        let config = &self.inputs.engine.config;
        let node = &self.node.name;
        let address = self.inputs.prepared.observation.machine(node).and_then(|machine| machine.addresses.first());
        let link = address.filter(|_| before.status.is_some()).map(|address| config.links.node(node, *address));
        let access = match &link {
            Some(link) => Access::Agent(&**link),
            None => {
                let hosts = config.providers.existing_hosts().filter(|_| before.record.is_none())?;
                let host = host_of(self.node)?;
                // A host that is off must not stop the others.
                NodeScript::new("true", config.limits.reach).stdout(Access::Login(hosts, host)).await.ok()?;
                Access::Login(hosts, host)
            }
        };
        Some(Examiner { node, access, redactor: &config.redactor }.examine(change, Scope::Everything).await)
    }

    /// Whether the run provides something that the validators may need, before it repeats them.
    fn may_pass_later(&self, change: &CheckedChange, findings: &[Finding]) -> bool {
        stages::before_files(change).is_some()
            || stages::before_reloads(change, findings, host_of(self.node).is_some()).is_some()
            || self.gets_certificate()
    }

    fn gets_certificate(&self) -> bool {
        let name = &self.node.name;
        let wanted = self.inputs.desired_state.certificates(name, &[], OtherAddresses::default()).unwrap_or_default();
        let store = self.inputs.engine.config.links.certificates().filter(|_| !wanted.is_empty());
        let installed = store.and_then(|store| Some(store.of(name).ok()??.definitions)).unwrap_or_default();
        wanted.iter().any(|new| installed.iter().all(|old| old.path != new.path))
    }

    /// The marked entries of `once` that no node has run.
    fn irreversible_tasks(&self) -> BTreeMap<String, String> {
        let records = &self.inputs.prepared.observation.records;
        let marked = self.node.recipes.tasks.iter().filter_map(|it| Some((it.key.clone(), it.irreversible.clone()?)));
        marked.filter(|(key, _)| records.values().all(|record| !record.values.contains_key(key))).collect()
    }
}

/// If a validator accepts an earlier version on one node, the others of its group have a fault of their own, which must not
/// stop the rollback. The run asks them again, and skips them.
fn postpone_own_faults(nodes: &[DesiredNode], seen: &mut [(NodeName, Review)]) {
    let groups: BTreeMap<_, _> = nodes.iter().map(|node| (&node.name, &node.group)).collect();
    let accepting = seen
        .iter()
        .filter(|(_, review)| review.postponed.is_empty() && !review.findings.iter().any(Finding::is_of_validator));
    let sound: std::collections::BTreeSet<_> = accepting.map(|(node, _)| groups[node]).collect();
    for (_, review) in seen.iter_mut().filter(|(node, _)| sound.contains(groups[node])) {
        let own = review.findings.extract_if(.., |finding| finding.is_of_validator());
        review
            .postponed
            .extend(own.map(|finding| format!("it is skipped if a validator still fails: {}", finding.text)));
    }
}

fn update(name: String, reason: String) -> ResourceChange {
    ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, name, reason)
}

fn files_first(set: &Together) -> ResourceChange {
    let recipes: Vec<&str> = set.recipes.iter().map(String::as_str).collect();
    let nodes: Vec<NodeName> = set.nodes.iter().cloned().collect();
    update(format!("of {}", recipes.join(", ")), format!("{} get their files before any reload", fold(&nodes)))
}
