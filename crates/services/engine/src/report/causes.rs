//! Finds causes that lie outside a node, or that its checks name. Pure.

use muster_api::{Condition, HealthState, NodeStatus, check_text};
use muster_types::{ClusterName, Phase, ResourceKind};

use crate::agents::link::Replies;
use crate::compile::DesiredNode;
use crate::inspect::facts::Reports;
use crate::inspect::held_data::missing_data;

/// A cause and its remedy.
type Found = Option<(String, String)>;

pub(super) fn failing(node: &NodeStatus) -> &[String] {
    let health = node.health.as_ref().filter(|_| matches!(node.phase, Phase::Failed | Phase::Checking));
    health.map_or(&[], |health| &health.failing)
}

/// The failing checks without their remedies.
pub(super) fn of_checks(failing: &[String]) -> String {
    failing.iter().map(|line| check_text::split_remedy(line).0).collect::<Vec<_>>().join("; ")
}

pub(super) fn of_data(node: &NodeStatus, replies: &Replies) -> Found {
    missing_data(replies.get(&node.name)?.as_ref().ok()?).filter(|_| node.phase == Phase::Failed)
}

/// Names a node that is down, if this one needs it and its checks do not pass.
pub(super) fn of_server(
    cluster: &ClusterName,
    node: &NodeStatus,
    all: &[NodeStatus],
    desired: &[DesiredNode],
) -> Found {
    if failing(node).is_empty() {
        return None;
    }
    let needs = &desired.iter().find(|desired| desired.name == node.name)?.needs;
    let is_down = |other: &&NodeStatus| matches!(other.phase, Phase::Failed | Phase::Stopped);
    let server = &all.iter().filter(is_down).find(|other| needs.contains(&other.group))?.name;
    let remedy = format!("repair {server} first: `muster explain {server} -c {cluster}`");
    Some((format!("it needs {server}, which is down; {}", of_checks(failing(node))), remedy))
}

/// For checks that are slow, or give a remedy.
pub(super) fn named_by_checks(cluster: &ClusterName, node: &NodeStatus) -> Found {
    let failing = failing(node);
    let checks = of_checks(failing);
    if check_text::are_unknown(failing) {
        let remedy = format!("ask again; if it stays so, try the check in `muster shell {} -c {cluster}`", node.name);
        return Some((format!("its health is unknown: {checks}"), remedy));
    }
    let remedy = failing.iter().find_map(|line| check_text::split_remedy(line).1)?;
    Some((format!("a health check fails: {checks}"), remedy.to_owned()))
}

/// Puts these causes into the nodes and their conditions.
pub(super) fn add(
    reports: Reports<'_>,
    nodes: &mut [NodeStatus],
    conditions: &mut [Condition],
    desired: &[DesiredNode],
) {
    let cluster = &reports.observation.name;
    let find = |node: &NodeStatus| {
        of_data(node, reports.replies)
            .or_else(|| of_server(cluster, node, nodes, desired))
            .or_else(|| named_by_checks(cluster, node))
    };
    let found: Vec<Found> = nodes.iter().map(find).collect();
    for (node, found) in nodes.iter_mut().zip(found) {
        let Some((cause, remedy)) = found else { continue };
        let key = (ResourceKind::Node, node.name.as_str());
        if let Some(condition) = conditions.iter_mut().find(|condition| condition.key() == key) {
            if node.phase == Phase::Checking && node.waiting_for.is_empty() && check_text::are_unknown(failing(node)) {
                condition.state = HealthState::Unknown;
            }
            condition.cause.clone_from(&cause);
            condition.remedy = remedy;
        }
        if node.waiting_for.is_empty() {
            node.reason = cause;
        }
    }
}
