//! Rebuilds the state of a cluster from the provider's list and from what agents report.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_api::{ConfigPhase, StatusReply};
use muster_provider::{Machine, MachineState, Provider as _};
use muster_store::NodeRecord;
use muster_types::{ClusterName, Generation, GroupName, NodeName, Phase, Redacted, Timestamp};

use crate::agents::link::Replies;
use crate::desired_state::DesiredState;
use crate::inspect::facts::{agents, ask_agents};
use crate::inspect::observe::{GROUP_TAG, MADE_FROM_TAG, node_of, observe};
use crate::lease::LeaseGuard;
use crate::run::up::{Noted, note_cluster};
use crate::{Engine, EngineError};

/// Agents that are asked for their generation before a removal. One may have been off during a takeover.
const AGENTS_ASKED: usize = 3;
/// Agents that do not answer must not delay the removal of a broken cluster for long.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of adopting a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adopted {
    /// Whether the state knew the cluster before.
    pub was_known: bool,
    /// Nodes that were added to the state.
    pub nodes: Vec<NodeName>,
    /// Nodes whose machine runs but whose agent does not answer this owner, with the reason.
    pub silent: Vec<(NodeName, String)>,
}

impl Engine {
    /// Takes the cluster over: records listed machines that are not recorded, and makes the nodes refuse orders of the
    /// previous owner. Settings that are only in the cluster file are recorded by the next `up`.
    pub async fn adopt(&self, cluster: &ClusterName) -> Result<Adopted, EngineError> {
        let hold = self.hold(cluster).await?;
        let observation = observe(&self.config, cluster).await?;
        let replies = ask_agents(&self.config, &agents(&self.config, &observation)).await;
        hold.raise(&self.config, newest(&replies)).await?;
        let (store, was_known) = (&self.config.store, observation.cluster.is_some());
        if !was_known && !observation.machines.is_empty() {
            let record = observation.record(&self.config.providers);
            let written = store.put_cluster(&record, hold.check()?).await;
            written.map_err(EngineError::store("record the cluster"))?;
        }
        let mut adopted = Adopted { was_known, nodes: Vec::new(), silent: Vec::new() };
        for (node, assigned) in &observation.assignment.machines {
            let Some(machine) = observation.machines.get(&assigned.machine) else { continue };
            let reply = replies.get(node);
            let known = observation.records.get(node);
            // An earlier adoption has recorded it while its agent did not answer.
            let is_incomplete =
                |known: &NodeRecord| known.facts.is_none() && known.enrol_token.is_none() && known.document.is_none();
            if known.is_none_or(is_incomplete) {
                let record = recorded(cluster, machine, reply.and_then(|reply| reply.as_ref().ok()));
                let record = NodeRecord { revision: known.map_or(0, |known| known.revision), ..record };
                let written = store.put_node(&record, hold.check()?).await;
                written.map_err(EngineError::store("record a node"))?;
                adopted.nodes.push(node.clone());
            }
            match (reply, machine.addresses.first()) {
                (Some(Err(error)), _) => adopted.silent.push((node.clone(), error.to_string())),
                // A request without any checks, by which the node learns the new generation.
                (Some(Ok(_)), Some(address)) => {
                    let link = self.config.links.node(node, *address);
                    if let Ok(Err(error)) = tokio::time::timeout(self.config.limits.ask, link.checks(&[])).await {
                        adopted.silent.push((node.clone(), error.to_string()));
                    }
                }
                _ => {}
            }
        }
        Ok(adopted)
    }

    /// Records the settings of the cluster file, and the nodes whose configuration already matches it, so that the next `up`
    /// has nothing to do for them.
    pub async fn recall(&self, desired_state: &dyn DesiredState) -> Result<(), EngineError> {
        let hold = self.hold(desired_state.cluster()).await?;
        let prepared = self.prepare(desired_state).await?;
        let observation = &prepared.observation;
        let noted = Noted { observation, desired: &prepared.desired, overrides: prepared.overrides };
        note_cluster(&self.config, &hold, desired_state, noted).await?;
        for node in &prepared.desired {
            let Some(record) = observation.records.get(&node.name) else { continue };
            let reply = prepared.replies.get(&node.name).and_then(|reply| reply.as_ref().ok());
            let applied = reply.and_then(|reply| reply.config.as_ref()).map(|config| &config.hash);
            let Ok(rendered) = desired_state.render(&node.name, &prepared.known.members) else { continue };
            if record.document.is_some() || applied != Some(&rendered.hash) {
                continue;
            }
            let document = Some(Redacted::new(rendered.document));
            let record = NodeRecord { document, document_hash: Some(rendered.hash), ..record.clone() };
            let written = self.config.store.put_node(&record, hold.check()?).await;
            written.map_err(EngineError::store("record a node"))?;
        }
        Ok(())
    }

    /// Fails if another owner has taken the cluster over. Removals need this check, because they do not go through agents.
    pub async fn require_ownership(&self, cluster: &ClusterName) -> Result<(), EngineError> {
        let held = self.hold(cluster).await?.generation();
        let records = self.config.store.nodes(cluster).await.map_err(EngineError::store("read the cluster's nodes"))?;
        // A lost state has no generation to compare.
        if records.is_empty() {
            return Ok(());
        }
        let mut newest = match self.config.providers.existing_hosts() {
            Some(hosts) => hosts.generation().await,
            None => Generation(0),
        };
        let mut requests = Vec::new();
        for record in records.iter().filter(|record| record.facts.is_some() && record.phase != Phase::Stopped) {
            let Some(address) = record.addresses.first() else { continue };
            let link = self.config.links.node(&record.name, *address);
            requests.push(async move { link.status().await });
        }
        let mut replies = stream::iter(requests).buffer_unordered(2 * AGENTS_ASKED);
        let deadline = tokio::time::Instant::now() + ASK_TIMEOUT;
        let mut answered = 0;
        while answered < AGENTS_ASKED
            && let Ok(Some(reply)) = tokio::time::timeout_at(deadline, replies.next()).await
        {
            if let Ok(reply) = reply {
                newest = newest.max(reply.generation);
                answered += 1;
            }
        }
        if newest > held { Err(EngineError::Outlived { cluster: cluster.clone(), held, newest }) } else { Ok(()) }
    }

    /// Checks that no node has taken orders of a newer generation, since it would refuse ours. If this state did not know the
    /// cluster before, the cluster is taken over. Otherwise another owner has taken it over, or this state is an old copy;
    /// the user has to decide.
    pub(crate) async fn be_newest(
        &self,
        hold: &LeaseGuard,
        replies: &Replies,
        takes_over: bool,
    ) -> Result<(), EngineError> {
        let (newest, held) = (newest(replies), hold.generation());
        if newest <= held {
            return Ok(());
        }
        if takes_over {
            return hold.raise(&self.config, newest).await;
        }
        Err(EngineError::Outlived { cluster: hold.cluster().clone(), held, newest })
    }
}

fn newest(replies: &Replies) -> Generation {
    let heard = replies.values().filter_map(|reply| reply.as_ref().ok());
    heard.map(|reply| reply.generation).max().unwrap_or(Generation(0))
}

/// Builds the record of a node from its tags and its agent's status. The applied document is not known, so the next `up`
/// applies it again; completed steps do not run again.
fn recorded(cluster: &ClusterName, machine: &Machine, reply: Option<&StatusReply>) -> NodeRecord {
    let name = node_of(machine);
    let tag = |tag: &str| machine.tags.get(tag).cloned();
    let config = reply.and_then(|reply| reply.config.as_ref());
    let (phase, reason) = match (machine.state, config.map(|config| config.phase)) {
        (MachineState::Running, Some(ConfigPhase::Done)) => (Phase::Ready, ""),
        (MachineState::Running, Some(ConfigPhase::Failed)) => (Phase::Failed, "its last configuration failed"),
        (MachineState::Running, Some(ConfigPhase::Applying)) => (Phase::Configuring, ""),
        (MachineState::Running, None) => (Phase::Joining, "it was adopted before it was configured"),
        (MachineState::Stopped, _) => (Phase::Stopped, ""),
        _ => (Phase::Booting, ""),
    };
    NodeRecord {
        cluster: cluster.clone(),
        group: tag(GROUP_TAG).and_then(|group| GroupName::new(group).ok()).unwrap_or_else(|| name.group()),
        name,
        revision: 0,
        machine: Some(machine.id.clone()),
        token: machine.token.clone(),
        machine_hash: tag(MADE_FROM_TAG).unwrap_or_default(),
        addresses: machine.addresses.clone(),
        phase,
        since: Timestamp::now(),
        reason: reason.to_owned(),
        enrol_token: None,
        document: None,
        document_hash: config.map(|config| config.hash.clone()),
        facts: reply.map(|reply| reply.facts.clone()),
        drained: None,
        is_drain_complete: false,
        keep: false,
        values: std::collections::BTreeMap::new(),
    }
}
