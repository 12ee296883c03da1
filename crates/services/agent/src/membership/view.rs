//! Describes the cluster as this member sees it.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::{MemberStatus, SuspicionReport, View};
use muster_gossip::{Gossip, Member, Peer, PeerState, Status, Time};
use muster_gossip_net::Metrics;
use muster_types::fold_names;
use parking_lot::Mutex;

use super::{Setup, shutdown};

/// Maximum number of doubts in one answer; in a cluster with more failures, other members report the rest.
const DOUBTS_MAX: usize = 256;

/// Caches the last folded list of names. It rarely changes, and folding takes longer than the rest of an answer.
#[derive(Default)]
pub(super) struct Folded(Mutex<(Vec<Arc<str>>, String)>);

impl Folded {
    fn of(&self, names: &[&Arc<str>]) -> String {
        let mut last = self.0.lock();
        if !names.iter().copied().eq(&last.0) {
            *last = (names.iter().copied().cloned().collect(), fold_names(names.iter().map(|name| &***name)));
        }
        last.1.clone()
    }
}

pub(super) fn view(gossip: &Gossip, now: Time, setup: &Setup, metrics: &Metrics, folded: &Folded) -> View {
    let mut alive = Vec::new();
    let mut doubts = Vec::new();
    let mut shutdowns = BTreeMap::new();
    for member in gossip.members() {
        let peer = gossip.peer(&member.name);
        let status = status_of(member, peer);
        if status == MemberStatus::Alive {
            alive.push(&member.name);
        }
        shutdowns.extend(member.tags.get(shutdown::TAG).map(|id| (member.name.to_string(), id.clone())));
        // The gossip does not suspect a member that only answers over TCP, but the owner should know about it.
        let is_doubted = status != MemberStatus::Alive || peer.is_some_and(|peer| peer.stream_only.is_some());
        if is_doubted && doubts.len() < DOUBTS_MAX {
            doubts.push(doubt(now, member, peer, status, metrics));
        }
    }
    View {
        place: Some(setup.place.clone()),
        alive: folded.of(&alive),
        doubts,
        health_score: gossip.stats().health_score,
        alone: None,
        shutdowns,
    }
}

pub(super) fn status_of(member: &Member, peer: Option<&Peer>) -> MemberStatus {
    match member.status {
        Status::Alive if peer.is_some_and(|peer| peer.state == PeerState::Suspect) => MemberStatus::Suspect,
        Status::Alive => MemberStatus::Alive,
        Status::Leaving => MemberStatus::Leaving,
        Status::Left => MemberStatus::Left,
        Status::Failed => MemberStatus::Failed,
    }
}

pub(super) fn doubt(
    now: Time,
    member: &Member,
    peer: Option<&Peer>,
    status: MemberStatus,
    metrics: &Metrics,
) -> SuspicionReport {
    let stream_only = peer.and_then(|peer| peer.stream_only);
    // Reasons recorded earlier no longer apply if the member is alive.
    let reason = metrics.reason(&member.name).filter(|_| status != MemberStatus::Alive).unwrap_or_default();
    let since = if status == MemberStatus::Alive { stream_only } else { member.gone_since };
    let since = since.or(peer.map(|peer| peer.changed)).unwrap_or(now);
    SuspicionReport {
        node: member.name.to_string(),
        status,
        since_ms: millis(now.saturating_sub(since)),
        accusers: reason.accusers.into_iter().collect(),
        evidence: reason.evidence.map(|evidence| evidence.to_string()).unwrap_or_default(),
        stream_only: stream_only.is_some(),
    }
}

fn millis(time: Time) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
