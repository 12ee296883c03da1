//! Sends queries to nodes, and collects their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use muster_api::{Answer, QueryEvent};
use muster_app::error::Failure;
use muster_cluster::agents::gossip::{GossipClient, Targets, What};
use muster_types::{NodeName, natural_order};
use schemars::JsonSchema;
use serde::Serialize;

#[derive(Debug, Serialize, JsonSchema)]
pub struct QueryReport {
    pub node: String,
    /// Null if the node did not answer.
    pub answer: Option<Answer>,
}

impl QueryReport {
    pub fn is_good(&self) -> bool {
        matches!(self.answer, Some(Answer::Output { .. }))
    }
}

/// Returns when all nodes have answered, or after the timeout.
pub async fn query(
    peers: &GossipClient,
    nodes: &str,
    name: &str,
    payload: Vec<u8>,
    timeout: Duration,
) -> Result<Vec<QueryReport>, Failure> {
    let targets = Targets::choose(peers, nodes, &peers.members().await?)?;
    let what = What { kind: "query", name: name.to_owned(), payload, lasts: timeout };
    let mut request = peers.sign(what, &targets).await?;
    request.timeout_ms = u64::try_from(timeout.as_millis()).ok();
    let mut events = peers
        .ask(|agent| {
            let request = request.clone();
            async move { agent.query(&request).await }
        })
        .await?;
    let mut waiting: BTreeSet<&str> = targets.nodes.iter().map(String::as_str).collect();
    let mut answers = BTreeMap::new();
    while !waiting.is_empty()
        && let Some(event) = events.next().await.map_err(anyhow::Error::from)?
    {
        if let QueryEvent::Answer { node, answer } = event
            && waiting.remove(node.as_str())
        {
            answers.insert(node, answer);
        }
    }
    let mut reports: Vec<QueryReport> =
        targets.nodes.iter().map(|node| QueryReport { node: node.clone(), answer: answers.remove(node) }).collect();
    reports.sort_by(|a, b| natural_order(&a.node, &b.node));
    Ok(reports)
}

pub struct Reachability {
    /// The node that sent the messages.
    pub node: NodeName,
    pub asked: BTreeSet<String>,
    pub answered: BTreeSet<String>,
    /// Time from the request to the last answer.
    pub last: Duration,
}

/// Asks every live member to acknowledge a message.
pub async fn reachability(peers: &GossipClient) -> Result<Reachability, Failure> {
    let begun = Instant::now();
    let (node, mut events) = peers
        .ask(|agent| async move {
            let events = agent.reachability().await?;
            Ok((agent.endpoint().node.clone(), events))
        })
        .await?;
    let (mut asked, mut last) = (BTreeSet::new(), begun.elapsed());
    let mut answered = BTreeSet::new();
    while let Some(event) = events.next().await.map_err(anyhow::Error::from)? {
        match event {
            QueryEvent::Begun { asked: alive, .. } => asked.extend(alive),
            QueryEvent::Ack { node } => {
                answered.insert(node);
                last = begun.elapsed();
            }
            QueryEvent::Answer { .. } | QueryEvent::Done { .. } => {}
        }
    }
    Ok(Reachability { node, asked, answered, last })
}
