//! Asks the agents what their next configuration would do, so that a plan starts from what each node has done.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use muster_api::{PREVIEW, Preview, PreviewRequest};
use muster_cloudinit::{Grant, StepHash, parse_document};
use muster_plan::{Change, Verb};
use muster_types::{NodeName, Redacted, fold};

use crate::agents::link::{Agents, LinkError};
use crate::compile::written;
use crate::config::EngineConfig;
use crate::inspect::facts::FactInputs;
use crate::inspect::protection::origins;
use crate::node::config_diff::{has_document, possible, revocation, time_for_tests};
use crate::planning::Planned;

/// The answers of the nodes whose configuration a plan changes.
#[derive(Default)]
pub(crate) struct Previews(BTreeMap<NodeName, Result<NodePreview, LinkError>>);

pub(crate) struct NodePreview {
    pub(crate) reply: Preview,
    /// The steps that would not run.
    pub(crate) skipped: BTreeSet<StepHash>,
}

impl NodePreview {
    fn new(document: &str, reply: Preview) -> Self {
        let running: BTreeSet<&str> = reply.steps.iter().map(String::as_str).collect();
        let steps = parse_document(document).map(|document| document.steps).unwrap_or_default();
        let skipped =
            steps.into_iter().filter(|step| !running.contains(step.id.as_str())).map(|step| step.hash).collect();
        Self { reply, skipped }
    }

    pub(crate) fn revoked(&self) -> Vec<Grant> {
        self.reply.revoked.iter().filter_map(|line| Grant::parse(line)).collect()
    }
}

impl Previews {
    pub(crate) async fn ask(
        config: &EngineConfig,
        inputs: &FactInputs<'_>,
        agents: &Agents,
        planned: &Planned,
    ) -> Self {
        let mut work = Vec::new();
        for action in planned.plan.actions() {
            let node = &action.node;
            let answers = inputs.reports.replies.get(node).is_some_and(Result::is_ok);
            let Some(link) = agents.get(node).filter(|_| answers && action.verb == Verb::Configure && !action.follows)
            else {
                continue;
            };
            work.push(async move {
                let rendered = inputs.desired_state.render(node, &planned.known.members).ok()?;
                let record = inputs.reports.observation.records.get(node);
                let mut origins =
                    origins(record, inputs.desired.iter().find(|desired| desired.name == *node)?, &rendered);
                origins.is_earlier = inputs.desired_state.is_rollback();
                let limit = config.limits.list + time_for_tests(&rendered.document);
                let is_whole = origins.edits_in_place && !inputs.is_unattended;
                let document = Redacted::new(if is_whole {
                    rendered.document
                } else {
                    next_document(inputs, node, rendered.document)
                });
                let request = PreviewRequest { document, origins };
                let reply = tokio::time::timeout(limit, link.ask(&PREVIEW, &request)).await;
                let reply =
                    reply.unwrap_or_else(|_| Err(LinkError::Unreachable { reason: "no answer in time".to_owned() }));
                Some((node.clone(), reply.map(|reply| NodePreview::new(request.document.expose(), reply))))
            });
        }
        let answers: Vec<_> = stream::iter(work).buffer_unordered(config.concurrency_max).collect().await;
        Self(answers.into_iter().flatten().collect())
    }

    pub(crate) fn of(&self, node: &NodeName) -> Option<&NodePreview> {
        self.0.get(node)?.as_ref().ok()
    }

    /// Messages with their hints. `None` if the node has not checked the document.
    pub(crate) fn refusals(&self, node: &NodeName) -> Option<Vec<(String, &str)>> {
        match self.0.get(node)? {
            Ok(preview) => {
                Some(preview.reply.refusals.iter().map(|refusal| (refusal.message.clone(), &*refusal.hint)).collect())
            }
            Err(error) if error.is_refused("replace_needed") => {
                let hint = "restore the commands that the node has run, or replace it with `muster up --replace NODE`";
                Some(vec![(error.to_string(), hint)])
            }
            Err(error) if error.is_refused("invalid_document") => {
                Some(vec![(error.to_string(), "report this as a bug, with the cluster file")])
            }
            Err(_) => None,
        }
    }

    /// Replaces what the plan has derived from the records by what the nodes say.
    pub(crate) fn correct(&self, planned: &mut Planned) {
        if self.0.is_empty() {
            return;
        }
        for (node, facts) in &mut planned.inputs.facts {
            let Some(preview) = self.of(node) else { continue };
            if let Change::Replace { rest, .. } = &mut facts.change {
                // It also stands for revocations and removals, which are not among the node's steps.
                let repairs: Vec<String> =
                    preview.reply.steps.iter().filter(|step| !rest.contains(step)).cloned().collect();
                rest.extend(repairs);
            }
            let Change::Apply { steps, reason } = &mut facts.change else { continue };
            steps.clone_from(&preview.reply.steps);
            if let Some(revokes) = revocation(&preview.revoked()) {
                *reason = revokes;
            }
            if !preview.reply.abandoned.is_empty() {
                let commands = preview.reply.abandoned.join(", ");
                *reason = format!("{reason}; the effects of {commands} of the failed run stay");
            }
        }
        planned.plan = muster_plan::plan(&planned.inputs);
    }

    /// Names the nodes that could not check the plan.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut by_cause: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
        for (node, answer) in self.0.iter().filter(|(node, _)| self.refusals(node).is_none()) {
            let cause = match answer {
                Err(error) if error.is_other_protocol() => "`up` checks that after the upgrade".to_owned(),
                Err(error) => error.to_string(),
                Ok(_) => continue,
            };
            by_cause.entry(cause).or_default().push(node.clone());
        }
        let warning = |(cause, nodes): (String, Vec<NodeName>)| {
            format!(
                "not checked on {}: paths and owners of files, sudo rules, time zones, and what a failed run has left; {cause}",
                fold(&nodes)
            )
        };
        by_cause.into_iter().map(warning).collect()
    }
}

/// The document that the run would send. `None` if it needs addresses that are not known yet.
fn next_document(inputs: &FactInputs<'_>, node: &NodeName, wanted: String) -> String {
    if has_document(inputs.reports.replies, node, &wanted) {
        return wanted;
    }
    let applied = inputs.reports.observation.records.get(node).and_then(|record| record.document.as_ref());
    let spared = applied.and_then(|applied| possible(applied.expose(), &wanted));
    spared.map_or(wanted, |(tree, _)| written(&tree).0)
}
