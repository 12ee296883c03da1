//! Derives the conditions of nodes, of the network between them, and of their certificates from what agents report. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{
    Condition, GOSSIP_PORT, HealthState, MemberStatus, NodeStatus, PeerReport, StatusReply, SuspicionReport, View,
};
use muster_transport::Renewals;
use muster_types::{NodeName, Phase, ResourceKind, SignedDuration, Timestamp, fold_names};

use crate::agents::link::{LinkError, Replies};
use crate::compile::Compiled;
use crate::inspect::facts::Reports;
use crate::inspect::observe::Observation;
use crate::inspect::protection::{is_protected, left_data};
use crate::members::networks::{CHOOSE_NETWORK, mismatch};
use crate::members::rings::{names, separated, views};
use crate::report::explain::diagnose;

/// After a boot, others may still count a node as failed for this long.
const REJOINS_WITHIN: SignedDuration = SignedDuration::from_mins(1);
const LINKS_SHOWN_MAX: usize = 4;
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

/// A warning for each machine that is protected although the file does not say so.
pub(super) fn of_kept_data(file: &Compiled, observation: &Observation) -> Vec<Condition> {
    let one_each = file.spec.groups.iter().map(|group| (group.name.clone(), 1)).collect();
    let desired = file.desired(&BTreeMap::new(), &one_each);

    let mut conditions = Vec::new();
    for record in observation.records.values().filter(|record| observation.machine(&record.name).is_some()) {
        let Some(of_group) = desired.iter().find(|node| node.group == record.group) else { continue };
        if of_group.keep || !is_protected(record, of_group) {
            continue;
        }

        let left = left_data(record, of_group);
        let data = if left.is_empty() { "data".to_owned() } else { left.join(", ") };
        let cause = format!("its machine stays protected: it holds {data}, which the file no longer declares");
        let remedy = format!(
            "give group {} `keep: true`, or `keep: false` if the data may be lost, and run `muster up`",
            record.group
        );
        let condition = Condition::new(ResourceKind::Data, record.name.as_str(), HealthState::Warning, cause);
        conditions.push(condition.with_remedy(remedy));
    }
    conditions
}

pub(super) fn of_unrecorded(members: &BTreeSet<NodeName>) -> Option<Condition> {
    let cause = format!("this state does not know the hosts of {}", fold_names(members.iter().map(NodeName::as_str)));
    let condition = Condition::new(ResourceKind::Network, "members", HealthState::Unknown, cause);
    (!members.is_empty())
        .then(|| condition.with_remedy("list them in the file, and run `muster state adopt --file FILE`"))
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
    Condition::new(ResourceKind::Node, node.name.as_str(), state, cause).with_remedy(remedy)
}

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
