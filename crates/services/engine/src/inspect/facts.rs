//! Asks the agents for their status, and derives the members of the cluster from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::StreamExt as _;
use muster_api::StatusReply;
use muster_cloudinit::Ensure;
use muster_provider::MachineState;
use muster_types::{GroupName, NodeName, Phase};

use crate::agents::link::{Agents, LinkError, Replies};
use crate::compile::{DesiredNode, Member, Members, NodeValues};
use crate::config::EngineConfig;
use crate::inspect::observe::Observation;
use crate::providers::vpn::other_addresses;

/// What provider, store and agents report.
#[derive(Clone, Copy)]
pub(crate) struct Reports<'a> {
    pub(crate) observation: &'a Observation,
    pub(crate) replies: &'a Replies,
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
