//! Measures the effects of faults: how long nodes were not ready, and which machines were replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_api::StatusDocument;
use muster_types::{NodeName, Phase};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use crate::chaos::controller::Account;

/// The effects on one node.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct NodeLoss {
    pub node: NodeName,
    /// Time during which it was not ready.
    pub away_ms: u64,
    /// It has a new machine: data on the old one is lost.
    pub replaced: bool,
    /// Why it is not ready at the end; empty if it is.
    pub missing: String,
}

/// The result of the test.
#[derive(Debug, Clone, JsonSchema, Serialize)]
#[schemars(rename = "ChaosVerdict")]
pub struct Verdict {
    pub converged: bool,
    /// Time from the end of the last fault until the cluster matched its file.
    pub after_ms: Option<u64>,
    pub nodes: Vec<NodeLoss>,
    /// The remaining differences if the cluster did not recover.
    pub wrong: Vec<String>,
    pub controller: Account,
}

pub(crate) struct Watch {
    nodes: BTreeMap<NodeName, Seen>,
    last: Instant,
}

struct Seen {
    machine: String,
    /// The machine that was seen last.
    now: String,
    phase: Phase,
    reason: String,
    away: Duration,
}

impl Watch {
    /// Takes the state of the cluster before the first fault.
    pub(crate) fn new(before: &StatusDocument) -> Self {
        let seen = before.nodes.iter().map(|node| {
            let (machine, now, phase) = (node.id.clone(), node.id.clone(), node.phase);
            (node.name.clone(), Seen { machine, now, phase, reason: String::new(), away: Duration::ZERO })
        });
        Self { nodes: seen.collect(), last: Instant::now() }
    }

    /// Records a new status. Returns the nodes whose readiness has changed.
    pub(crate) fn look(&mut self, status: &StatusDocument) -> Vec<(NodeName, Phase, String)> {
        let since = self.last.elapsed();
        self.last = Instant::now();
        let mut news = Vec::new();
        for (name, seen) in &mut self.nodes {
            let found = status.nodes.iter().find(|node| node.name == *name);
            let phase = found.map_or(Phase::Planned, |node| node.phase);
            if phase != Phase::Ready {
                seen.away += since;
            }
            let reason = match found {
                Some(node) if !node.reason.is_empty() => node.reason.clone(),
                Some(node) => node.waiting_for.clone(),
                None => "it has no machine".to_owned(),
            };
            if (phase == Phase::Ready) != (seen.phase == Phase::Ready) {
                news.push((name.clone(), phase, reason.clone()));
            }
            if let Some(node) = found.filter(|node| !node.id.is_empty()) {
                seen.now.clone_from(&node.id);
            }
            (seen.phase, seen.reason) = (phase, reason);
        }
        news
    }

    pub(crate) fn ready(&self) -> (usize, usize) {
        (self.nodes.values().filter(|seen| seen.phase == Phase::Ready).count(), self.nodes.len())
    }

    pub(crate) fn losses(self) -> Vec<NodeLoss> {
        let loss = |(node, seen): (NodeName, Seen)| NodeLoss {
            node,
            away_ms: u64::try_from(seen.away.as_millis()).unwrap_or(u64::MAX),
            replaced: seen.machine != seen.now,
            missing: if seen.phase == Phase::Ready { String::new() } else { seen.reason },
        };
        self.nodes.into_iter().map(loss).collect()
    }
}

#[cfg(test)]
mod tests {
    use muster_api::NodeStatus;
    use muster_types::Timestamp;

    use super::*;

    fn status(phase: Phase, id: &str) -> StatusDocument {
        let node = NodeStatus {
            name: "web-1".parse().unwrap(),
            group: "web".parse().unwrap(),
            phase,
            addresses: Vec::new(),
            id: id.to_owned(),
            since: Timestamp::now(),
            waiting_for: String::new(),
            reason: "killed".to_owned(),
            agent: None,
            health: None,
            peers: None,
            drained: false,
            worker: None,
        };
        StatusDocument {
            version: 1,
            cluster: "demo".parse().unwrap(),
            provider: "fake".to_owned(),
            nodes: vec![node],
            ends_at: None,
            idle_ms: None,
            used_at: None,
            conditions: Vec::new(),
            services: Vec::new(),
            voters: Vec::new(),
            volumes: Vec::new(),
            kept: Vec::new(),
            renewed: Vec::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn downtime_and_a_replaced_machine_are_losses() {
        let mut watch = Watch::new(&status(Phase::Ready, "a"));
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(watch.look(&status(Phase::Ready, "a")), []);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(watch.look(&status(Phase::Stopped, "a")).len(), 1);
        assert_eq!(watch.ready(), (0, 1));
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(watch.look(&status(Phase::Ready, "b")).len(), 1);
        let losses = watch.losses();
        assert_eq!((losses[0].away_ms, losses[0].replaced, losses[0].missing.as_str()), (3000, true, ""));
    }
}
