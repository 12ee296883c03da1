//! Derives the conditions of nodes and of their certificates from what agents report. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{Condition, HealthState, NodeStatus, PeerReport, StatusReply};
use muster_transport::Renewals;
use muster_types::{ClusterName, NodeName, Phase, ResourceKind, Timestamp, fold_names};

use crate::agents::link::{LinkError, Replies};
use crate::inspect::facts::Reports;
use crate::records::lineage::NewerOwner;
use crate::report::explain::diagnose;

const WARNINGS_SHOWN_MAX: usize = 4;

pub(super) fn of_nodes(nodes: &[NodeStatus], reports: Reports<'_>) -> Vec<Condition> {
    nodes.iter().map(|node| of_node(node, reports)).collect()
}

/// A warning for each node whose updates wait for a reboot.
pub(super) fn of_reboots(replies: &Replies) -> impl Iterator<Item = Condition> {
    replies.iter().filter_map(|(node, reply)| {
        let reason = reply.as_ref().ok()?.reboot_reason().filter(|reason| !reason.is_empty())?;
        let cause = format!("it needs a reboot: {reason}");
        let condition = Condition::new(ResourceKind::Host, node.as_str(), HealthState::Warning, cause);
        Some(condition.with_remedy("`muster node reboot NODES --batch 1` drains and reboots one node after the other"))
    })
}

/// One condition for the warnings of each name that programs have left on nodes.
pub(super) fn of_warnings(replies: &Replies) -> Vec<Condition> {
    let mut by_name: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (node, reply) in replies {
        for (name, text) in reply.iter().flat_map(StatusReply::warnings) {
            by_name.entry(name).or_default().entry(text).or_default().push(node.as_str());
        }
    }
    let conditions = by_name.into_iter().map(|(name, texts)| {
        let remedy = texts.keys().find_map(|text| text.lines().nth(1)).unwrap_or_default();
        let more = (texts.len() > WARNINGS_SHOWN_MAX).then(|| "and others".to_owned());
        let causes = texts.iter().take(WARNINGS_SHOWN_MAX).map(|(text, nodes)| {
            format!("{}: {}", fold_names(nodes.iter().copied()), text.lines().next().unwrap_or_default())
        });
        let cause = causes.chain(more).collect::<Vec<_>>().join("; ");
        Condition::new(ResourceKind::Host, name, HealthState::Warning, cause).with_remedy(remedy)
    });
    conditions.collect()
}

pub(super) fn of_unrecorded(members: &BTreeSet<NodeName>) -> Option<Condition> {
    let cause = format!("this state does not know the hosts of {}", fold_names(members.iter().map(NodeName::as_str)));
    let condition = Condition::new(ResourceKind::Network, "members", HealthState::Unknown, cause);
    (!members.is_empty())
        .then(|| condition.with_remedy("list them in the file, and run `muster state adopt --file FILE`"))
}

pub(super) fn of_owner(cluster: &ClusterName, owner: NewerOwner) -> Condition {
    let cause = match &owner {
        NewerOwner::Generation { .. } => {
            "the nodes refuse orders from this state: another owner has taken the cluster over, or this is an old copy"
                .to_owned()
        }
        NewerOwner::Run { .. } => format!("this is an old copy, or another owner has taken the cluster over: {owner}"),
    };
    Condition::new(ResourceKind::File, "owner", HealthState::Warning, cause).with_remedy(owner.error(cluster).hint())
}

fn of_node(node: &NodeStatus, reports: Reports<'_>) -> Condition {
    let recorded = reports.observation.records.get(&node.name).map(|record| record.phase);
    if reports.observation.machine(&node.name).is_some_and(|machine| machine.id.as_str() != node.id) {
        // A surplus machine is listed under the name of its node.
        let name = format!("{}@{}", node.name, node.id);
        return Condition::new(ResourceKind::Node, name, HealthState::Warning, &node.reason)
            .with_remedy("run `muster up`");
    }
    let is_silent = matches!(reports.replies.get(&node.name), Some(Err(_)));
    let is_ordered = reports.observation.intents.iter().any(|intent| intent.node == node.name);
    let state = match node.phase {
        Phase::Ready => {
            return Condition::new(ResourceKind::Node, node.name.as_str(), HealthState::Healthy, "it is ready");
        }
        Phase::Stopped if recorded == Some(Phase::Stopped) => HealthState::Inactive,
        Phase::Draining if node.drained => HealthState::Inactive,
        Phase::Failed | Phase::Stopped if is_ordered && recorded != Some(Phase::Failed) => HealthState::Changing,
        Phase::Failed if is_silent && node.peers.as_ref().is_some_and(PeerReport::is_seen) => HealthState::Unknown,
        Phase::Failed | Phase::Stopped => HealthState::Failed,
        _ => HealthState::Changing,
    };
    let (likely, remedy) = diagnose(node, reports);
    let cause = if node.phase == Phase::Failed && !node.reason.is_empty() { node.reason.clone() } else { likely };
    let mut condition = Condition::new(ResourceKind::Node, node.name.as_str(), state, cause).with_remedy(remedy);
    if let Some(health) = node.health.as_ref().filter(|_| node.phase == Phase::Failed && recorded == Some(Phase::Ready))
    {
        condition.failing_checks.clone_from(&health.failing);
    }
    condition
}

/// Asking a node renews its certificate, so one that still ends before `due` could not be renewed. `None` if no node has shown one.
pub(super) fn of_certificates(replies: &Replies, renewals: &Renewals, due: Timestamp) -> Option<Condition> {
    let ends = || replies.iter().filter_map(|(node, reply)| Some((node, reply.as_ref().ok()?.certificate_not_after?)));
    let deadline = ends().map(|(_, end)| end).min();
    let condition =
        |state, cause: &str| Condition::new(ResourceKind::Certificate, "nodes", state, cause).with_deadline(deadline);
    let expired = replies.iter().filter(|(_, reply)| matches!(reply, Err(LinkError::Expired)));
    let expired: Vec<&NodeName> = expired.map(|(node, _)| node).collect();
    let ending = ends().filter(|(_, end)| *end < due).map(|(node, _)| node).collect();
    for (nodes, state, fact) in
        [(expired, HealthState::Failed, "expired"), (ending, HealthState::Warning, "about to expire")]
    {
        if let Some(error) = nodes.iter().find_map(|node| renewals.get(*node)?.as_ref().err()) {
            let cause =
                format!("{fact} on {}, and not renewed: {error}", fold_names(nodes.iter().map(|node| node.as_str())));
            let remedy = "check that the node can write to /var/lib/muster; each command tries again";
            return Some(condition(state, &cause).with_remedy(remedy));
        }
    }
    deadline.map(|_| condition(HealthState::Healthy, "they are renewed automatically"))
}
