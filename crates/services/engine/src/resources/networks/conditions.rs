//! Derives the condition of the network between the nodes from what agents report. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{Condition, GOSSIP_PORT, HealthState, MemberStatus, NodeStatus, SuspicionReport, View};
use muster_types::{NodeName, Phase, ResourceKind, SignedDuration, Timestamp, fold_names};

use crate::agents::link::Replies;
use crate::compile::sections::networks::{CHOOSE_NETWORK, mismatch};
use crate::members::rings::{names, separated, views};

/// After a boot, others may still count a node as failed for this long.
const REJOINS_WITHIN: SignedDuration = SignedDuration::from_mins(1);
const LINKS_SHOWN_MAX: usize = 4;

/// Whether the nodes that answer reach each other. `None` for a cluster in which fewer than two should.
pub(super) fn of_network(nodes: &[NodeStatus], replies: &Replies, now: Timestamp) -> Option<Condition> {
    let joined = nodes.iter().filter(|node| matches!(node.phase, Phase::Ready | Phase::Failed) || node.drained);
    let joined: BTreeSet<&NodeName> = joined.map(|node| &node.name).collect();
    let mut views = views(replies);
    views.retain(|(node, _)| joined.contains(node));
    let uptime = |node: &NodeName| Some(now.duration_since(replies.get(node)?.as_ref().ok()?.booted_at));
    let uptimes = views.iter().filter_map(|(node, _)| Some((node.as_str(), uptime(node)?))).collect();
    let mut condition = (joined.len() > 1).then(|| network(&views, &uptimes))?;
    if condition.state == HealthState::Failed
        && let Some(cause) = likely_cause(nodes, &views, replies)
    {
        condition.cause = format!("{}; {cause}", condition.cause);
        let remedy = format!("{}; {CHOOSE_NETWORK}", condition.remedy);
        condition = condition.with_remedy(remedy);
    }
    Some(condition)
}

/// What the addresses say about the first two nodes that do not see each other.
fn likely_cause(nodes: &[NodeStatus], views: &[(&NodeName, &View)], replies: &Replies) -> Option<String> {
    let address = |name: &NodeName| nodes.iter().find(|node| node.name == *name)?.addresses.first()?.parse().ok();
    views.iter().find_map(|(node, view)| {
        let alive = names(&view.alive);
        let (missed, _) = views.iter().find(|(other, _)| !alive.contains(other.as_str()))?;
        mismatch(address(node)?, &replies.get(*node)?.as_ref().ok()?.facts.interfaces, address(missed)?)
    })
}

fn network(views: &[(&NodeName, &View)], uptimes: &BTreeMap<&str, SignedDuration>) -> Condition {
    let condition = |state, cause: &str| Condition::new(ResourceKind::Network, "gossip", state, cause);
    let [(_, first), _, ..] = views else {
        return condition(HealthState::Unknown, "fewer than two nodes answer").with_remedy("repair the nodes first");
    };
    let port = first.place.as_ref().map_or(GOSSIP_PORT, |place| place.port);
    let is_current = |doubt: &SuspicionReport| {
        let uptime = uptimes.get(doubt.node.as_str());
        uptime.is_some_and(|uptime| *uptime > REJOINS_WITHIN || uptime.as_millis() > i128::from(doubt.since_ms))
    };
    if let Some(links) = broken_links(views, |doubt| doubt.status == MemberStatus::Failed && is_current(doubt)) {
        return condition(HealthState::Failed, &links)
            .with_remedy(format!("allow TCP and UDP port {port} between the nodes"));
    }
    let apart = separated(views);
    if !apart.is_empty() {
        let cause = format!("the other nodes do not know {}", fold_names(apart.iter().map(|node| node.as_str())));
        let remedy = format!("allow TCP and UDP port {port} between the nodes, then run `muster up`");
        return condition(HealthState::Failed, &cause).with_remedy(remedy);
    }
    match broken_links(views, |doubt| doubt.stream_only && is_current(doubt)) {
        Some(links) => condition(HealthState::Warning, &format!("by UDP, {links}"))
            .with_remedy(format!("allow UDP port {port} between the nodes")),
        None => condition(HealthState::Healthy, "the nodes that answer reach each other"),
    }
}

/// `web-[1-2] cannot reach db-1`.
fn broken_links(views: &[(&NodeName, &View)], is_broken: impl Fn(&SuspicionReport) -> bool) -> Option<String> {
    let mut reporters: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (node, view) in views {
        let missed: Vec<&str> =
            view.doubts.iter().filter(|doubt| is_broken(doubt)).map(|doubt| doubt.node.as_str()).collect();
        if !missed.is_empty() {
            reporters.entry(fold_names(missed)).or_default().push(node.as_str());
        }
    }
    let more = (reporters.len() > LINKS_SHOWN_MAX).then(|| "and others".to_owned());
    let links = reporters.into_iter().map(|(missed, nodes)| format!("{} cannot reach {missed}", fold_names(nodes)));
    let links: Vec<String> = links.take(LINKS_SHOWN_MAX).chain(more).collect();
    (!links.is_empty()).then(|| links.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node has run for half a minute, and has counted some others as failed for `since_ms`.
    fn judged(missed: &[&[&str]], since_ms: u64) -> Condition {
        let names: Vec<NodeName> = (1..=missed.len()).map(|index| format!("n-{index}").parse().unwrap()).collect();
        let doubt = |node: &&str| SuspicionReport {
            node: (*node).to_owned(),
            status: MemberStatus::Failed,
            since_ms,
            accusers: Vec::new(),
            evidence: String::new(),
            stream_only: false,
        };
        let view = |missed: &&[&str]| View {
            alive: "n-[1-4]".to_owned(),
            doubts: missed.iter().map(doubt).collect(),
            ..View::default()
        };
        let views: Vec<View> = missed.iter().map(view).collect();
        let uptimes = names.iter().map(|name| (name.as_str(), SignedDuration::from_secs(30))).collect();
        network(&names.iter().zip(&views).collect::<Vec<_>>(), &uptimes)
    }

    #[test]
    fn a_partition_without_a_majority_is_named() {
        let found = judged(&[&["n-3", "n-4"], &["n-3", "n-4"], &["n-1", "n-2"], &["n-1", "n-2"]], 1000);
        assert_eq!(
            found.to_string(),
            "network/gossip: failed: n-[3-4] cannot reach n-[1-2]; n-[1-2] cannot reach n-[3-4]"
        );
    }

    #[test]
    fn a_node_that_is_down_or_has_just_booted_is_no_fault_of_the_network() {
        assert_eq!(judged(&[&["n-3"], &["n-3"]], 1000).state, HealthState::Healthy);
        assert_eq!(judged(&[&["n-2"], &[]], 40_000).state, HealthState::Healthy);
        assert_eq!(judged(&[&[]], 0).state, HealthState::Unknown);
    }
}
