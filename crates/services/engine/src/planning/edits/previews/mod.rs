//! Asks the machines what their next configuration would do, so that a plan starts from what each of them has.

pub(crate) mod manifests;
pub(crate) mod respondent;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_api::host_preview::HostRequest;
use muster_api::{Observed, PREVIEW, Preview, PreviewRequest};
use muster_cloudinit::{Document, Item, StepHash};
use muster_plan::{Change, Facts, Verb};
use muster_types::{NodeName, Redacted, fold};

use self::respondent::{Program, Respondent, observation};
use crate::agents::link::Agents;
use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::content::Contents;
use crate::desired_state::DesiredState;
use crate::inspect::protection::origins;
use crate::inspect::way_in::WayIn;
use crate::planning::edits::answer::{Answer, NodePreview};
use crate::planning::edits::change::{CHANGED, revocation};
use crate::planning::edits::{Edits, PlannedEdit};
use crate::planning::prepared::Prepared;

const AFTER_UPGRADE: &str = "`up` checks that after the upgrade";

#[derive(Clone, Copy)]
pub(crate) struct Previewer<'a> {
    pub(crate) config: &'a EngineConfig,
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) contents: &'a Contents,
    pub(crate) prepared: &'a Prepared,
    pub(crate) agents: &'a Agents,
    /// Whether nobody can be asked, so that edited commands are left out.
    pub(crate) is_unattended: bool,
    /// Whether the program runs on the existing hosts whose agents cannot answer.
    pub(crate) asks_hosts: bool,
}

/// What one machine is asked.
struct Question {
    document: Document,
    request: PreviewRequest,
    limit: Duration,
}

impl Previewer<'_> {
    pub(crate) async fn ask_all(self) -> Vec<(NodeName, Answer)> {
        let desired: BTreeMap<&NodeName, &DesiredNode> =
            self.prepared.desired.iter().map(|it| (&it.name, it)).collect();
        let mut work = Vec::new();
        for action in self.prepared.actions() {
            if !matches!(action.verb, Verb::Keep | Verb::Remove)
                && !action.follows
                && let Some(&node) = desired.get(&action.node)
                && let Some(planned) = self.prepared.edits.of(&action.node)
            {
                work.push(async move { (node.name.clone(), self.ask(node, planned, action.verb).await) });
            }
        }
        stream::iter(work).buffer_unordered(self.config.concurrency_max).collect().await
    }

    async fn ask(self, node: &DesiredNode, planned: &PlannedEdit, verb: Verb) -> Answer {
        // A repair must not wait for a log-in, and for the transfer of the program.
        let is_repair = self.is_unattended && planned.edit.applied.as_ref() == Some(&planned.edit.next);
        match Respondent::of(self.config, self.prepared, node, planned.is_new) {
            Respondent::Agent(_) if verb == Verb::Configure => self.ask_agent(node, planned).await,
            Respondent::Program(program) if self.asks_hosts && !is_repair => {
                self.ask_program(program, node, planned).await.unwrap_or_else(|cause| Answer::Unknown { cause })
            }
            Respondent::OlderAgent => Answer::Unknown { cause: AFTER_UPGRADE.to_owned() },
            Respondent::Agent(_) | Respondent::Program(_) | Respondent::NewMachine | Respondent::Nobody => {
                Answer::Unasked
            }
        }
    }

    async fn ask_agent(self, node: &DesiredNode, planned: &PlannedEdit) -> Answer {
        let Some(link) = self.agents.get(&node.name) else { return Answer::Unasked };
        let question = match self.question(node, planned).await {
            Ok(question) => question,
            Err(cause) => return Answer::Unknown { cause },
        };
        let error = match tokio::time::timeout(question.limit, link.ask(&PREVIEW, &question.request)).await {
            Ok(Ok(reply)) => return self.answer(node, planned, &question.document, (reply, None)),
            Ok(Err(error)) => error,
            Err(_) => return Answer::Unknown { cause: "no answer in time".to_owned() },
        };

        let message = error.to_string();
        if error.is_refused("replace_needed") && planned.without_guesses().is_some() {
            let hint = "restore the commands that the node has run, or replace it with `muster up --replace NODE`";
            Answer::Refused { message, hint }
        } else if error.is_refused("invalid_document") {
            Answer::Refused { message, hint: "report this as a bug, with the cluster file" }
        } else {
            Answer::Unknown { cause: message }
        }
    }

    async fn ask_program(
        self,
        program: Program<'_>,
        node: &DesiredNode,
        planned: &PlannedEdit,
    ) -> Result<Answer, String> {
        let Question { document, request, limit } = self.question(node, planned).await?;
        let observations = Vec::from_iter(planned.is_new.then(|| observation(&document, &request.manifests)));
        let limit = if planned.is_new { limit * 2 } else { limit };
        let mut reply = program.ask(&HostRequest { preview: Some(request), observations }, limit).await?;
        let preview = reply.preview.ok_or(AFTER_UPGRADE)?;
        Ok(self.answer(node, planned, &document, (preview, reply.observations.pop())))
    }

    /// About the document that the run would send.
    async fn question(self, node: &DesiredNode, planned: &PlannedEdit) -> Result<Question, String> {
        let Prepared { observation, replies, .. } = self.prepared;
        let (rendered, edit) = planned.without_guesses().unwrap_or((&planned.rendered, &planned.edit));
        let record = observation.records.get(&node.name).filter(|_| !planned.is_new);
        let mut origins = origins(record, node, rendered);
        origins.is_earlier = self.desired_state.is_rollback();
        let former = (!edit.has_unknown_past()).then(|| edit.applied_steps());
        Box::pin(WayIn::for_edit(self.config, node, former, &edit.next.steps)).await.add_to(&mut origins);

        // Its record may be older than its document, after a killed run or a restore.
        let config = replies.get(&node.name).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
        let has_document = config.is_some_and(|config| config.hash == edit.next.hash());
        let is_whole = has_document || origins.edits_in_place && !self.is_unattended;
        let rest = edit.edited_commands.as_ref().and_then(|edited| edited.rest.as_ref());
        let document = rest.filter(|_| !is_whole).unwrap_or(&edit.next).clone();

        let manifests = manifests::for_node(self.contents, self.prepared, &node.name, edit)?;
        // Nobody approves the route of a repair, and a provider that builds images brings the packages itself.
        let tries_servers = !self.is_unattended && !self.builds_image(node);
        let text = Redacted::new(document.text().to_owned());
        let request = PreviewRequest { document: text, origins, manifests, tries_servers };
        Ok(Question { limit: self.config.limits.list + document.time_for_tests(), document, request })
    }

    fn builds_image(self, node: &DesiredNode) -> bool {
        self.config
            .providers
            .named(&node.provider)
            .is_ok_and(|provider| provider.capabilities().image_builder.is_some())
    }

    fn answer(
        self,
        node: &DesiredNode,
        planned: &PlannedEdit,
        document: &Document,
        (mut reply, observed): (Preview, Option<Observed>),
    ) -> Answer {
        if !reply.refusals.is_empty() && planned.without_guesses().is_none() {
            let certain = self.certain_steps(&node.name, document);
            reply.refusals.retain(|refusal| certain.contains(refusal.step.as_str()));
        }
        if planned.is_new {
            let reply = for_new_node(reply);
            return Answer::Preview(Box::new(NodePreview { reply, skipped: BTreeSet::new(), observed }));
        }

        let running: BTreeSet<&str> = reply.steps.iter().map(String::as_str).collect();
        let skipped = document.steps.iter().filter(|step| !running.contains(step.id.as_str()));
        let skipped = skipped.map(|step| step.hash.clone()).collect();
        Answer::Preview(Box::new(NodePreview { reply, skipped, observed }))
    }

    /// The ids of the steps that are the same with any guesses. Others may be refused only because a guess is wrong.
    fn certain_steps<'d>(self, node: &NodeName, document: &'d Document) -> BTreeSet<&'d str> {
        let other = self.prepared.edits.other_guess(self.desired_state, &self.prepared.observation.records, node);
        let hashes: BTreeSet<&StepHash> = other.iter().flat_map(|it| &it.document.steps).map(|it| &it.hash).collect();
        document.steps.iter().filter(|step| hashes.contains(&step.hash)).map(|step| step.id.as_str()).collect()
    }
}

/// The host may still have a node, which leaves it first. The plan names each entry of `ensure` of a new node anyway.
fn for_new_node(reply: Preview) -> Preview {
    let Preview { refusals, mut notices, additions, unreachable_servers, .. } = reply;
    let ensured = Item::Ensured(String::new()).to_string();
    notices.retain(|notice| !notice.item.starts_with(&ensured));
    Preview { refusals, notices, additions, unreachable_servers, ..Preview::default() }
}

/// Replaces what the planner has derived from the records by what the nodes say. Returns whether any has said something.
pub(crate) fn correct(edits: &Edits, all_facts: &mut BTreeMap<NodeName, Facts>) -> bool {
    let mut has_previews = false;
    for (node, facts) in all_facts {
        let Some(preview) = edits.of(node).filter(|it| !it.is_new).and_then(|it| it.answer.preview()) else { continue };
        has_previews = true;
        if let Change::Replace { rest, .. } = &mut facts.change {
            // It also stands for revocations and removals, which are not among the node's steps.
            let known: BTreeSet<String> = rest.iter().cloned().collect();
            rest.extend(preview.reply.steps.iter().filter(|step| !known.contains(*step)).cloned());
        }
        let Change::Apply { steps, reason } = &mut facts.change else { continue };
        steps.clone_from(&preview.reply.steps);
        if let Some(revokes) = revocation(&preview.revoked()) {
            *reason = revokes;
        } else if edits.of(node).is_some_and(|planned| !planned.edit.access.revoked.is_empty()) {
            CHANGED.clone_into(reason);
        }
        if !preview.reply.abandoned.is_empty() {
            let commands = preview.reply.abandoned.join(", ");
            *reason = format!("{reason}; the effects of {commands} of the failed run stay");
        }
    }
    has_previews
}

/// Names the nodes that could not check the plan.
pub(crate) fn warnings(config: &EngineConfig, edits: &Edits) -> Vec<String> {
    let mut by_cause: BTreeMap<String, Vec<NodeName>> = BTreeMap::new();
    for (node, planned) in edits.iter() {
        if let Answer::Unknown { cause } = &planned.answer {
            by_cause.entry(config.redactor.cleaned(cause)).or_default().push(node.clone());
        }
    }
    let warning = |(cause, nodes): (String, Vec<NodeName>)| {
        format!(
            "not checked on {}: it is unknown what the plan replaces there, and whether a step would fail; {cause}",
            fold(&nodes)
        )
    };
    by_cause.into_iter().map(warning).collect()
}
