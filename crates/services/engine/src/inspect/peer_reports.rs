//! Summarises what nodes report about each other, as a second source on whether a node is alive. Pure.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use muster_api::{MemberStatus, PeerReport, SuspicionReport, View};
use muster_types::{ClusterName, NodeName, fold_names};

use crate::agents::link::Replies;
use crate::inspect::facts::{agents, ask_agents};
use crate::inspect::observe::observe;
use crate::members::rings::{names, views};
use crate::{Engine, EngineError};

impl Engine {
    /// What the peers report about each recorded node. Queries each agent once; changes nothing.
    pub async fn peer_reports(&self, cluster: &ClusterName) -> Result<BTreeMap<NodeName, PeerReport>, EngineError> {
        let observation = observe(&self.config, cluster).await?;
        let replies = ask_agents(&self.config, &agents(&self.config, &observation)).await;
        Ok(peer_reports(&replies, observation.records.keys()))
    }
}

pub(crate) fn peer_reports<'a>(
    replies: &Replies,
    nodes: impl Iterator<Item = &'a NodeName>,
) -> BTreeMap<NodeName, PeerReport> {
    let mut views = views(replies);
    // A node that most others cannot reach is probably cut off, and would report all others as failed.
    let of_witnesses = given(&views, views.iter().map(|(node, _)| *node));
    views.retain(|(node, _)| of_witnesses.get(*node).is_none_or(|said| !is_doubted(said)));
    given(&views, nodes)
}

fn is_doubted(said: &PeerReport) -> bool {
    said.asked >= 2 && 2 * (said.asked - said.alive + said.stream_only) > said.asked
}

fn given<'a>(
    views: &[(&NodeName, &View)],
    nodes: impl Iterator<Item = &'a NodeName>,
) -> BTreeMap<NodeName, PeerReport> {
    // In a healthy cluster all views are equal, so each distinct view is parsed only once.
    let mut alive: BTreeMap<&str, (usize, HashSet<String>)> = BTreeMap::new();
    let mut doubts: BTreeMap<&str, Vec<(&NodeName, &SuspicionReport)>> = BTreeMap::new();
    for (reporter, view) in views {
        alive.entry(&view.alive).or_insert_with(|| (0, names(&view.alive))).0 += 1;
        for doubt in &view.doubts {
            doubts.entry(&doubt.node).or_default().push((reporter, doubt));
        }
    }
    let takes_part: BTreeSet<&NodeName> = views.iter().map(|(node, _)| *node).collect();
    let of = |node: &NodeName| {
        let is_witness = takes_part.contains(node);
        let seen: usize =
            alive.values().filter(|(_, names)| names.contains(node.as_str())).map(|(count, _)| count).sum();
        let doubts = doubts.get(node.as_str()).map_or(&[][..], Vec::as_slice);
        let (asked, alive) = (views.len() - usize::from(is_witness), seen - usize::from(is_witness && seen > 0));
        peer_report(node, asked, alive, doubts)
    };
    nodes.map(|node| (node.clone(), of(node))).collect()
}

fn peer_report(node: &NodeName, asked: usize, alive: usize, doubts: &[(&NodeName, &SuspicionReport)]) -> PeerReport {
    let mut peer_report = PeerReport { asked, alive, ..PeerReport::default() };
    let mut reasons: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (reporter, doubt) in doubts.iter().filter(|(reporter, _)| *reporter != node) {
        match doubt.status {
            MemberStatus::Alive => {}
            MemberStatus::Suspect => peer_report.suspect += 1,
            MemberStatus::Failed => peer_report.failed += 1,
            MemberStatus::Leaving | MemberStatus::Left => peer_report.left += 1,
        }
        peer_report.stream_only += usize::from(doubt.stream_only && doubt.status == MemberStatus::Alive);
        if let Some(words) = words(doubt) {
            reasons.entry(words).or_default().push(reporter.as_str());
        }
    }
    let reported = alive + peer_report.suspect + peer_report.failed + peer_report.left;
    peer_report.unknown = asked.saturating_sub(reported);
    peer_report.reasons =
        reasons.into_iter().map(|(words, reporters)| format!("{}: {words}", fold_names(reporters))).collect();
    peer_report
}

/// What a node found itself, or else which other nodes reported it.
fn words(doubt: &SuspicionReport) -> Option<String> {
    if doubt.stream_only && doubt.status == MemberStatus::Alive {
        Some("it answers by TCP but not by UDP".to_owned())
    } else if !doubt.evidence.is_empty() {
        Some(doubt.evidence.clone())
    } else if !doubt.accusers.is_empty() {
        Some(format!("{} reported that it does not answer", fold_names(doubt.accusers.iter().map(String::as_str))))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use muster_api::{GossipConfig, NodeFacts, StatusReply};
    use muster_types::{Generation, Timestamp};

    use super::*;
    use crate::agents::link::LinkError;

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    fn says(name: &str, alive: &str, doubts: &[(&str, MemberStatus)]) -> (NodeName, Result<StatusReply, LinkError>) {
        let doubt = |(node, status): &(&str, MemberStatus)| SuspicionReport {
            node: (*node).to_owned(),
            status: *status,
            since_ms: 1000,
            accusers: vec!["web-9".to_owned()],
            evidence: String::new(),
            stream_only: *status == MemberStatus::Alive,
        };
        let view = View {
            place: Some(GossipConfig::default()),
            alive: alive.to_owned(),
            doubts: doubts.iter().map(doubt).collect(),
            ..View::default()
        };
        let reply = StatusReply {
            version: muster_types::upgrade::RELEASE.to_owned(),
            protocol: muster_api::upgrade::PROTOCOL.to_owned(),
            cluster: ClusterName::new("demo").unwrap(),
            node: node(name),
            boot_id: String::new(),
            booted_at: Timestamp::now(),
            enrolled: true,
            certificate_not_after: None,
            generation: Generation(1),
            config: None,
            token_reuses: 0,
            facts: NodeFacts::default(),
            drifted: Vec::new(),
            membership: Some(view),
            used_at: None,
            health: None,
            remark: None,
            parts: BTreeMap::new(),
        };
        (node(name), Ok(reply))
    }

    fn of(replies: &Replies, name: &str) -> PeerReport {
        peer_reports(replies, [node(name)].iter()).remove(&node(name)).unwrap()
    }

    #[test]
    fn a_node_that_all_see_is_not_reported() {
        let replies = Replies::from([says("web-1", "web-[1-3]", &[]), says("web-2", "web-[1-3]", &[])]);
        for name in ["web-1", "web-2", "web-3"] {
            let said = of(&replies, name);
            assert!(said.is_seen() && !said.is_gone() && said.news().is_none(), "{name}: {said:?}");
        }
        assert_eq!(of(&replies, "web-3").asked, 2);
    }

    #[test]
    fn one_witness_is_not_enough_to_be_gone() {
        let failed = |name| says(name, "web-[1-2]", &[("web-3", MemberStatus::Failed)]);
        let silent = (node("web-3"), Err(LinkError::Unreachable { reason: "no answer".to_owned() }));
        assert!(!of(&Replies::from([failed("web-1"), silent.clone()]), "web-3").is_gone());
        let said = of(&Replies::from([failed("web-1"), failed("web-2"), silent]), "web-3");
        assert!(said.is_gone());
        assert_eq!(said.news().unwrap(), "peers say: 2 failed");
        assert_eq!(said.reasons, ["web-[1-2]: web-9 reported that it does not answer"]);
    }

    #[test]
    fn an_isolated_node_is_unknown_to_its_peers() {
        let replies = Replies::from([
            says("web-1", "web-[1-2]", &[]),
            says("web-2", "web-[1-2]", &[]),
            says("web-3", "web-3", &[]),
        ]);
        let said = of(&replies, "web-3");
        assert_eq!((said.asked, said.unknown, said.is_gone()), (2, 2, true));
    }

    #[test]
    fn reports_of_a_cut_off_node_are_ignored() {
        let failed = |name| says(name, "web-[1-2]", &[("web-3", MemberStatus::Failed)]);
        let lonely = says("web-3", "web-3", &[("web-1", MemberStatus::Failed), ("web-2", MemberStatus::Suspect)]);
        let replies = Replies::from([failed("web-1"), failed("web-2"), lonely]);
        assert_eq!(of(&replies, "web-1").news(), None);
        assert_eq!(of(&replies, "web-3").failed, 2);
    }

    #[test]
    fn blocked_udp_is_reported_while_the_node_counts_as_alive() {
        let replies = Replies::from([says("web-1", "web-[1-2]", &[("web-2", MemberStatus::Alive)])]);
        let said = of(&replies, "web-2");
        assert_eq!(said.news().unwrap(), "web-1: it answers by TCP but not by UDP");
    }
}
