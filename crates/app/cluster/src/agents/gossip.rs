//! Queries the gossip of a cluster through the first of its agents that answers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use muster_api::{AGENT_PORT, KeysRequest, MemberReply, MemberStatus, MembersReply, OrderRequest};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_pki::SignedCommand;
use muster_store::NodeRecord;
use muster_transport::{AgentClient, AgentEndpoint, TransportError};
use muster_types::{Candidate, NodeName, NodeSet, Phase, Timestamp, fold_names};

use crate::agents::Agents;
use crate::context::Context;
use crate::hosts::names::HostNames;
use crate::open::Opened;
use crate::select::wrong;

/// After this long without an answer, the next agent is asked as well.
const NEXT_AGENT_AFTER: Duration = Duration::from_millis(300);
/// By then all members know of a node that has just joined.
const PROPAGATION_TIME: Duration = Duration::from_secs(5);
/// Interval for checking whether an agent knows all nodes.
const PROPAGATION_POLL: Duration = Duration::from_millis(50);

/// A cluster, with clients for its agents.
pub struct GossipClient {
    pub opened: Opened,
    agents: Vec<AgentClient>,
    records: Vec<NodeRecord>,
    hosts: HostNames,
    /// Nodes that have joined.
    ready: Vec<NodeName>,
}

impl GossipClient {
    /// `via`: the only agent to ask; default: the first that answers.
    pub async fn open(via: Option<&NodeName>, context: &Context) -> Result<Self, Failure> {
        let opened = context.open(None).await?;
        let links = opened.links()?;
        let records = opened.nodes().await?;
        let client = |name: &NodeName, address: std::net::IpAddr| {
            links.clients().node(AgentEndpoint { node: name.clone(), address: (address, AGENT_PORT).into() })
        };
        let hosts = HostNames::read(&opened, None).await?;
        let only = via.map(|via| hosts.node(via.as_str(), records.iter().map(|record| &record.name))).transpose()?;
        let chosen = records.iter().filter(|record| only.as_ref().is_none_or(|only| only == record.name.as_str()));
        let agents = chosen.filter_map(|record| Some(client(&record.name, *record.addresses.first()?))).collect();
        let ready = records.iter().filter(|record| record.phase == Phase::Ready).map(|record| record.name.clone());
        let ready = ready.collect();
        let peers = Self { opened, agents, records, hosts, ready };
        match via {
            Some(via) if peers.agents.is_empty() => Err(peers.unknown(via)),
            _ => Ok(peers),
        }
    }

    /// The node of this name, or else the one on this host.
    pub fn node_called(&self, name: &NodeName) -> Result<NodeName, Failure> {
        let nodes = self.records.iter().map(|record| &record.name);
        Ok(self.hosts.node(name.as_str(), nodes)?.parse().unwrap_or_else(|_| name.clone()))
    }

    /// Selects members by name, host, group, `status=failed` or tags.
    pub fn select<'m>(&self, set: &NodeSet, members: &[&'m MemberReply]) -> Result<Vec<&'m MemberReply>, Failure> {
        let candidates: Vec<Candidate<'_>> = members.iter().map(|member| candidate(member)).collect();
        self.hosts.require_one_meaning(set, &candidates, true)?;
        let names = self.hosts.select(set, &candidates, true, &*self.opened.reporter).map_err(|unknown| {
            let there = fold_names(members.iter().map(|member| member.name.as_str()));
            Failure::usage(unknown, format!("members: {there}"))
        })?;
        let by_name: BTreeMap<&str, &MemberReply> =
            members.iter().map(|member| (member.name.as_str(), *member)).collect();
        Ok(names.into_iter().filter_map(|name| by_name.get(name).copied()).collect())
    }

    pub fn agent(&self, node: &NodeName) -> Result<&AgentClient, Failure> {
        let found = self.agents.iter().find(|agent| agent.endpoint().node == *node);
        found.ok_or_else(|| self.unknown(node))
    }

    fn unknown(&self, node: &NodeName) -> Failure {
        let hint = format!("`muster status {}` lists its nodes", self.opened.name);
        Failure::usage(format!("cluster {} has no node `{node}` with an address", self.opened.name), hint)
    }

    /// Returns the answer of one node, or the reason why it did not answer.
    pub async fn ask_one<T>(
        &self,
        node: &NodeName,
        ask: impl AsyncFnOnce(AgentClient) -> Result<T, TransportError>,
    ) -> Result<T, Failure> {
        let Some(record) = self.records.iter().find(|record| record.name == *node) else {
            return Err(self.unknown(node));
        };
        let agents = Agents::new(&self.opened)?;
        match ask(agents.of(record).await?).await {
            Ok(answer) => Ok(answer),
            Err(error @ TransportError::Refused { .. }) => Err(refused(error)),
            Err(error) => Err(agents.explain(record, &error).await.into()),
        }
    }

    /// Returns the first answer. Several agents may receive the request.
    pub async fn ask<T, F>(&self, ask: impl Fn(AgentClient) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, TransportError>>,
    {
        let mut waiting = self.agents.iter();
        let mut asked = FuturesUnordered::new();
        let mut last = None;
        loop {
            let next = waiting.next();
            let others = next.is_some();
            asked.extend(next.map(|agent| ask(agent.clone())));
            // The next agent is asked when one fails or is slow; answers of the earlier ones are still accepted.
            let answered = if others {
                tokio::time::timeout(NEXT_AGENT_AFTER, asked.next()).await
            } else {
                Ok(asked.next().await)
            };
            match answered {
                Ok(Some(Ok(answer))) => return Ok(answer),
                Ok(Some(Err(error))) => last = Some(error),
                Ok(None) => return Err(self.no_answer(last)),
                Err(_) => {}
            }
        }
    }

    fn no_answer(&self, last: Option<TransportError>) -> Failure {
        let hint = format!("list the nodes: `muster status {}`", self.opened.name);
        match last {
            Some(error @ TransportError::Refused { .. }) => refused(error),
            Some(error) => Failure::of(
                anyhow::Error::from(error).context("no agent of the cluster answered"),
                hint,
                ExitStatus::UNREACHABLE,
            ),
            None => Failure::new(format!("cluster {} has no nodes", self.opened.name), hint, ExitStatus::FAILED),
        }
    }

    /// Right after `up`, an agent may not know every ready node yet, so this waits for a moment.
    pub async fn members(&self) -> Result<MembersReply, Failure> {
        let begun = Instant::now();
        loop {
            let reply = self.ask(|agent| async move { agent.members(None).await }).await?;
            let known: BTreeSet<&str> = reply.members.iter().map(|member| member.name.as_str()).collect();
            if self.ready.iter().all(|node| known.contains(node.as_str())) || begun.elapsed() >= PROPAGATION_TIME {
                return Ok(reply);
            }
            tokio::time::sleep(PROPAGATION_POLL).await;
        }
    }

    /// Creates an order for programs on nodes, signed with the operator key of the current user.
    pub async fn sign(&self, what: What, nodes: &Targets) -> Result<OrderRequest, Failure> {
        let What { kind, name, payload, lasts } = what;
        let generation = self.opened.store.generation(&self.opened.name).await?;
        let order = SignedCommand {
            cluster: self.opened.name.clone(),
            kind: kind.to_owned(),
            name: name.clone(),
            targets: nodes.text.clone(),
            id: format!("{:016x}", rand::random::<u64>()),
            generation,
            expires_at: Timestamp::now().as_second() + i64::try_from(lasts.as_secs()).unwrap_or(i64::MAX / 2),
            payload,
        };
        let signed = order.sign(&self.opened.authority()?.operator()?)?;
        Ok(OrderRequest { name, signed: STANDARD.encode(signed), timeout_ms: None })
    }
}

/// An agent refused the request, with a reason.
fn refused(error: TransportError) -> Failure {
    match error {
        TransportError::Refused { error, .. } => Failure::new(error.message, error.hint, ExitStatus::FAILED),
        error => anyhow::Error::from(error).into(),
    }
}

/// The content of an order.
pub struct What {
    /// `event` or `query`.
    pub kind: &'static str,
    pub name: String,
    pub payload: Vec<u8>,
    /// How long nodes accept it.
    pub lasts: Duration,
}

/// The nodes that an order is for, in the notation that the order contains.
pub struct Targets {
    text: String,
    pub nodes: Vec<String>,
}

impl Targets {
    /// Selects among the members that are alive.
    pub fn choose(peers: &GossipClient, expression: &str, members: &MembersReply) -> Result<Self, Failure> {
        let set = NodeSet::parse(expression).map_err(wrong)?;
        let alive = members.members.iter().filter(|member| is_there(member.status));
        let alive: Vec<&MemberReply> = alive.collect();
        let nodes: Vec<String> = peers.select(&set, &alive)?.into_iter().map(|member| member.name.clone()).collect();
        // `*` also includes members that come back or join later.
        let text = if set == NodeSet::all() { "*".to_owned() } else { fold_names(nodes.iter().map(String::as_str)) };
        Ok(Self { text, nodes })
    }
}

pub fn is_there(status: MemberStatus) -> bool {
    matches!(status, MemberStatus::Alive | MemberStatus::Suspect)
}

fn candidate(member: &MemberReply) -> Candidate<'_> {
    let tags = member.tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str()));
    Candidate {
        name: &member.name,
        group: member.tags.get("group").map_or("", String::as_str),
        attributes: tags.chain([("status", member.status.as_str())]).collect(),
    }
}

/// The payload as bytes; `-` reads standard input.
pub fn payload(text: Option<&str>) -> Result<Vec<u8>, Failure> {
    use std::io::Read as _;

    if text != Some("-") {
        return Ok(text.unwrap_or_default().as_bytes().to_vec());
    }
    let mut bytes = Vec::new();
    // Reads a little more than is allowed, so that the error can state the length.
    std::io::stdin().take(64 * 1024).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The keys may have been rotated after the backup, and new nodes could not join with the old ones.
pub(crate) async fn recover_gossip_keys(opened: &Opened, context: &Context) -> Result<(), Failure> {
    let context = Context { cluster: Some(opened.name.to_string()), ..context.quiet() };
    let asking = async {
        let peers = GossipClient::open(None, &context).await?;
        peers.ask(|agent| async move { agent.keys(&KeysRequest::List).await }).await
    };
    // Nodes that do not answer are reported by the adoption.
    let used = asking.await.ok().and_then(|reply| reply.keys.into_iter().max_by_key(|key| key.primary));
    if let Some(used) = used
        && !opened.authority()?.gossip_keys()?.contains(&used.key)
    {
        opened.authority()?.store_gossip_keys(&[used.key])?;
    }
    Ok(())
}
