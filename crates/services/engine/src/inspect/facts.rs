//! Collects the facts for planning: the configuration that each node should have, and the status that its agent reports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::StreamExt as _;
use muster_api::{ConfigPhase, GossipConfig, StatusReply};
use muster_cloudinit::Ensure;
use muster_plan::{Change, DependencyChange, Facts, Health};
use muster_provider::MachineState;
use muster_store::NodeRecord;
use muster_types::{GroupName, NodeName, Phase};

use crate::EngineError;
use crate::agents::link::{Agents, LinkError, Replies};
use crate::compile::{DesiredNode, Member, Members, NodeValues, RenderFault, Rendered};
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::inspect::health_checks::Failing;
use crate::inspect::observe::Observation;
use crate::members::rings::{separated, views};
use crate::members::seeds::is_missing;
use crate::members::state::InitialState;
use crate::members::vpn::other_addresses;
use crate::planning::edits::change::{CHANGED, change_for};
use crate::planning::edits::memo::EditMemo;

/// What provider, store and agents report.
#[derive(Clone, Copy)]
pub(crate) struct Reports<'a> {
    pub(crate) observation: &'a Observation,
    pub(crate) replies: &'a Replies,
}

/// What the facts of nodes are determined from.
#[derive(Clone, Copy)]
pub(crate) struct FactInputs<'a> {
    pub(crate) desired_state: &'a dyn DesiredState,
    pub(crate) desired: &'a [DesiredNode],
    pub(crate) reports: Reports<'a>,
    pub(crate) failing: &'a Failing,
    /// Whether nobody can be asked, so that edited commands are left out.
    pub(crate) is_unattended: bool,
    /// Why nodes are configured although their documents may be the same.
    pub(crate) reasons: &'a BTreeMap<NodeName, &'static str>,
    pub(crate) memo: &'a EditMemo,
}

/// The agents of all nodes whose machine runs.
pub(crate) fn agents(config: &EngineConfig, observation: &Observation) -> Agents {
    let running = running(observation).into_iter();
    running.map(|(node, address)| (node.clone(), config.links.node(&node, address))).collect()
}

/// Queries the status of all these agents concurrently, each with a timeout.
pub(crate) async fn ask_agents(config: &EngineConfig, agents: &Agents) -> Replies {
    ask_each(config, agents, false).await
}

/// The same, after each agent has compared its node with its configuration.
pub(crate) async fn query_agents(config: &EngineConfig, agents: &Agents) -> Replies {
    ask_each(config, agents, true).await
}

async fn ask_each(config: &EngineConfig, agents: &Agents, examines: bool) -> Replies {
    let nodes: Vec<NodeName> = agents.keys().cloned().collect();
    let asked = nodes.into_iter().map(|node| async move {
        let link = &agents[&node];
        let asked = if examines { link.look() } else { link.status() };
        // A comparison reads files and asks systemd, which takes longer on a busy node.
        let limit = config.limits.ask * if examines { 3 } else { 1 };
        let status = tokio::time::timeout(limit, asked).await;
        let mut status = status.unwrap_or_else(|_| {
            let reason = format!("no answer within {} s", limit.as_secs_f32());
            Err(LinkError::Unreachable { reason })
        });
        if examines
            && let Ok(status) = &mut status
            && status.speaks_protocol()
        {
            add_failing_tests(link, status, limit).await;
        }
        (node, status)
    });
    let queries_max = config.queries_max().await;
    futures_util::stream::iter(asked).buffer_unordered(queries_max).collect().await
}

/// A test without an answer has not passed; a run repeats it before its command.
async fn add_failing_tests(
    link: &std::sync::Arc<dyn crate::AgentLink>,
    status: &mut StatusReply,
    limit: std::time::Duration,
) {
    let ids = status.config.iter().flat_map(|config| &config.steps).map(|step| &step.id);
    let tests: Vec<String> = ids.filter(|id| id.starts_with(Ensure::PREFIX)).cloned().collect();
    if !tests.is_empty() {
        let limit = limit + Ensure::TEST_TIMEOUT * u32::try_from(tests.len()).unwrap_or(u32::MAX);
        let answer = tokio::time::timeout(limit, link.ask(&muster_api::FAILING_TESTS, &())).await;
        status.drifted.extend(answer.ok().and_then(Result::ok).unwrap_or(tests));
    }
}

/// The nodes whose machine runs, with their addresses.
pub(crate) fn running(observation: &Observation) -> Vec<(NodeName, IpAddr)> {
    let machines = observation.assignment.machines.keys().filter_map(|node| {
        let machine = observation.machine(node)?;
        let address = machine.addresses.first().filter(|_| machine.state == MachineState::Running)?;
        Some((node.clone(), *address))
    });
    machines.collect()
}

/// The nodes that should exist; those that keep their machine, and are not `moving`, with addresses and facts.
pub(crate) fn members(desired: &[DesiredNode], reports: Reports<'_>, moving: &BTreeSet<NodeName>) -> Members {
    let member = |node: &DesiredNode| {
        let stays = !moving.contains(&node.name);
        let member = stays.then(|| member(&node.name, &node.group, reports));
        let none =
            || Member { group: node.group.clone(), addresses: Vec::new(), facts: None, values: NodeValues::default() };
        let mut member = member.unwrap_or_else(none);
        if let Some(surveyed) = reports.observation.surveyed.get(&node.name) {
            member.values.surveyed = surveyed.clone().into();
        }
        (node.name.clone(), member)
    };
    Members(desired.iter().map(member).collect())
}

/// What is known of a node. If it does not answer, its last recorded facts are used.
fn member(node: &NodeName, group: &GroupName, Reports { observation, replies }: Reports<'_>) -> Member {
    let machine = observation.machine(node);
    let said = match replies.get(node) {
        Some(Ok(status)) => Some(status.facts.clone()),
        _ => observation.records.get(node).and_then(|record| record.facts.clone()),
    };
    let record = observation.records.get(node).filter(|_| machine.is_some());
    let mut values = record.map(NodeValues::of_record).unwrap_or_default();
    values.addresses = machine.map(|machine| other_addresses(machine, values.addresses)).unwrap_or_default();
    Member {
        group: group.clone(),
        addresses: machine.map(|machine| machine.addresses.clone()).unwrap_or_default(),
        facts: said.filter(|_| machine.is_some()),
        values,
    }
}

/// The nodes whose machine will be removed, or replaced, as they may occur in the configuration of others. Nodes that are
/// already drained are not included.
pub(crate) fn leaving(members: &Members, reports: Reports<'_>) -> BTreeMap<NodeName, Member> {
    let observation = reports.observation;
    let stays = |node: &NodeName| members.0.get(node).is_some_and(|member| !member.addresses.is_empty());
    let has_left =
        |node: &NodeName| observation.records.get(node).is_some_and(|record| record.phase == Phase::Removing);
    let nodes = observation.assignment.machines.keys().filter(|node| !stays(node) && !has_left(node));
    let leaving = nodes.map(|node| {
        let group = observation.records.get(node).map_or_else(|| node.group(), |record| record.group.clone());
        (node.clone(), member(node, &group, reports))
    });
    leaving.filter(|(_, member)| member.facts.is_some() && !member.addresses.is_empty()).collect()
}

/// Removes nodes from `leaving` that are no longer in the configuration of others, because their machines were not listed
/// for a while. They cannot be drained any more.
pub(crate) fn forget_left(
    desired_state: &dyn DesiredState,
    members: &Members,
    leaving: &mut BTreeMap<NodeName, Member>,
    Reports { observation, replies }: Reports<'_>,
) {
    if leaving.is_empty() {
        return;
    }
    let render = |follower: &NodeName, members: &Members| desired_state.render(follower, members).ok();
    let all = with(members, leaving);
    let followers = members.0.keys().filter_map(|follower| {
        let applied = applied(observation.records.get(follower), replies.get(follower))?;
        let rendered = render(follower, members).filter(|rendered| rendered.follows)?;
        Some((follower, applied, rendered.document.hash().to_owned()))
    });
    let followers: Vec<_> = followers.collect();
    leaving.retain(|node, _| {
        let mut without = all.clone();
        without.0.remove(node);
        !followers.iter().any(|(follower, applied, last)| {
            let (Some(before), Some(after)) = (render(follower, &all), render(follower, &without)) else {
                return false;
            };
            before.document != after.document && (*applied == *last || *applied == after.document.hash())
        })
    });
}

/// The hash of the document that was last applied to a node.
fn applied(record: Option<&NodeRecord>, reply: Option<&Result<StatusReply, LinkError>>) -> Option<String> {
    match reply {
        Some(Ok(status)) => status.config.as_ref().map(|config| config.hash.clone()),
        _ => record?.document_hash.clone(),
    }
}

/// Facts of the desired nodes that have a machine. Nodes whose configuration lists others are added to `known`.
pub(crate) fn facts(
    inputs: &FactInputs<'_>,
    known: &mut InitialState,
) -> Result<BTreeMap<NodeName, Facts>, EngineError> {
    let FactInputs {
        desired_state,
        desired,
        reports: Reports { observation, replies },
        failing,
        reasons,
        is_unattended,
        memo,
    } = *inputs;
    let separated = separated(&views(replies));
    let mut facts = BTreeMap::new();
    for node in desired {
        if !observation.assignment.machines.contains_key(&node.name) {
            continue;
        }
        let reply = replies.get(&node.name);
        let status = reply.and_then(|reply| reply.as_ref().ok());
        let record = observation.records.get(&node.name);
        let existing = ExistingNode { desired_state, node: &node.name, record, status, is_unattended, memo };
        let rendered = desired_state.render(&node.name, &known.members);
        let of_data = rendered.as_ref().ok().zip(status).and_then(|(rendered, status)| data_reason(rendered, status));
        let change = match rendered {
            Ok(rendered) if rendered.follows => {
                let change = existing.later(&rendered, known, observation);
                known.followers.insert(node.name.clone(), rendered.left_out);
                change
            }
            Ok(rendered) => existing.now(&rendered),
            Err(RenderFault::Waiting(waits_for)) => Change::Unknown { waits_for },
            Err(RenderFault::Bad(diagnostics)) => {
                return Err(EngineError::Render { node: node.name.clone(), diagnostics });
            }
        };
        let change = with_place(with_drift(change, status), status, &node.place, separated.contains(&node.name));
        let change = with_values(change, known.members.0.get(&node.name), node);
        let change = with_protection(with_volumes(change, record, node), record, status, node);
        let change = match (reasons.get(&node.name).copied().or(of_data.as_deref()), change) {
            (Some(reason), Change::None | Change::Later { .. }) => apply(reason),
            (_, change) => change,
        };
        let health = match reply {
            None => Health::Unasked,
            Some(Ok(_)) => Health::Answers,
            Some(Err(LinkError::NotEnrolled)) => Health::NotJoined,
            Some(Err(error)) => Health::Silent { reason: error.to_string() },
        };
        let failing = failing.get(&node.name).cloned().unwrap_or_default();
        facts.insert(node.name.clone(), Facts { change, health, failing });
    }
    Ok(facts)
}

/// A node that has a machine.
struct ExistingNode<'a> {
    desired_state: &'a dyn DesiredState,
    node: &'a NodeName,
    record: Option<&'a NodeRecord>,
    status: Option<&'a StatusReply>,
    is_unattended: bool,
    memo: &'a EditMemo,
}

impl ExistingNode<'_> {
    /// Compares the configuration that the node should have with that of its agent and with the record.
    fn now(&self, rendered: &Rendered) -> Change {
        let hash = rendered.document.hash();
        let record = self.record.filter(|record| record.document.is_some() && record.document_hash.is_some());
        let is_recorded = record.is_some_and(|record| record.document_hash.as_deref() == Some(hash));
        let edited_or = |reason| match record {
            Some(record) => {
                let edits_in_place = rendered.origins.edits_in_place && !self.is_unattended;
                change_for(&self.memo.edit(record, &rendered.document), edits_in_place)
            }
            None => apply(reason),
        };

        let Some(status) = self.status else {
            return if is_recorded { Change::None } else { edited_or("no configuration is recorded for it") };
        };
        let Some(config) = &status.config else { return apply("it was not configured yet") };
        match (config.hash == hash, config.phase) {
            (true, ConfigPhase::Done) if is_recorded => Change::None,
            (true, ConfigPhase::Done) => apply("its configuration was applied but not recorded"),
            (true, ConfigPhase::Failed) => apply("its last configuration failed"),
            (true, ConfigPhase::Applying) => apply("its configuration is being applied"),
            (false, _) if is_recorded => apply("an earlier run has left another configuration on it"),
            (false, _) => edited_or(CHANGED),
        }
    }

    /// What changes for a node whose configuration lists others: now, or after those were added or removed.
    fn later(&self, rendered: &Rendered, known: &InitialState, observation: &Observation) -> Change {
        let mut nodes: BTreeMap<NodeName, DependencyChange> = BTreeMap::new();
        for name in &rendered.left_out {
            let fate = match observation.assignment.machines.contains_key(name) {
                true if known.leaving.contains_key(name) => DependencyChange::Moves,
                true => DependencyChange::Joins,
                false => DependencyChange::Comes,
            };
            nodes.insert(name.clone(), fate);
        }
        let mut now = self.now(rendered);
        let all = with(&known.members, &known.leaving);
        let render = |members: &Members| self.desired_state.render(self.node, members).ok();
        if let Some(before) = render(&all).filter(|before| before.document != rendered.document && now != Change::None)
        {
            // Its configuration still contains the nodes that will be removed.
            now = self.now(&before);
            for name in known.leaving.keys() {
                let mut without = all.clone();
                without.0.remove(name);
                if render(&without).is_none_or(|without| without.document != before.document) {
                    nodes.entry(name.clone()).or_insert(DependencyChange::Leaves);
                }
            }
        }
        if now == Change::None && !nodes.is_empty() { Change::Later { nodes } } else { now }
    }
}

/// The members, including those that will be removed.
fn with(members: &Members, leaving: &BTreeMap<NodeName, Member>) -> Members {
    let mut all = members.clone();
    for (name, member) in leaving {
        all.0.insert(name.clone(), member.clone());
    }
    all
}

/// An agent learns with a document that its machine is protected, and must then run no `undo`.
fn with_protection(
    change: Change,
    record: Option<&NodeRecord>,
    status: Option<&StatusReply>,
    node: &DesiredNode,
) -> Change {
    let must_learn = status.and_then(StatusReply::is_protected) == Some(false)
        && record.is_some_and(|record| {
            super::protection::is_protected(record, node) && super::protection::may_have_undo(record)
        });
    match change {
        Change::None | Change::Later { .. } if must_learn => apply("its machine has become protected"),
        change => change,
    }
}

/// Drift is repaired by applying the same document again.
fn with_drift(change: Change, status: Option<&StatusReply>) -> Change {
    let drifted = status.map(|status| status.drifted.clone()).filter(|drifted| !drifted.is_empty());
    match (drifted, change) {
        (Some(steps), Change::None | Change::Later { .. }) => {
            Change::Apply { steps, reason: "its configuration was changed on the node".to_owned() }
        }
        (_, change) => change,
    }
}

/// A node whose gossip settings do not match the file, or that is in another ring, has to join again.
fn with_place(change: Change, status: Option<&StatusReply>, wanted: &GossipConfig, is_separated: bool) -> Change {
    let missing = is_missing(status.and_then(|status| status.membership.as_ref()), wanted);
    match missing.or(is_separated.then_some("it is in a separate gossip ring")) {
        Some(reason) if matches!(change, Change::None) => apply(reason),
        _ => change,
    }
}

/// The results of `once`, `publish` and `join` are recorded after the configuration, and may be missing after a crash.
fn with_values(change: Change, member: Option<&Member>, node: &DesiredNode) -> Change {
    match (member.and_then(|member| member.values.missing(&node.recipes)), change) {
        (Some(key), Change::None | Change::Later { .. }) => apply(&format!("`{key}` has not run on it")),
        (_, change) => change,
    }
}

/// Data is declared beside the document, so the hash does not show its changes.
fn data_reason(rendered: &Rendered, status: &StatusReply) -> Option<String> {
    let report = status.data()?;
    if report.declared == rendered.origins.data {
        return report.problems.into_iter().next().map(|problem| problem.cause);
    }
    let reason =
        if report.declared.is_empty() { "its data is not recorded yet" } else { "its declared data has changed" };
    Some(reason.to_owned())
}

fn with_volumes(change: Change, record: Option<&NodeRecord>, node: &DesiredNode) -> Change {
    let uuid = |name: &String| record?.data.volumes.as_ref()?.get(name)?.uuid.as_ref();
    let unrecorded =
        node.recipes.volumes.iter().find(|volume| volume.node == node.name && uuid(&volume.name).is_none());
    match (unrecorded, change) {
        (Some(volume), Change::None | Change::Later { .. }) => {
            apply(&format!("its volume {} is not recorded yet", volume.name))
        }
        (_, change) => change,
    }
}

fn apply(reason: &str) -> Change {
    Change::Apply { steps: Vec::new(), reason: reason.to_owned() }
}
