//! Rebuilds the state of a cluster from the provider's list and from what agents report.

use std::collections::BTreeMap;

use muster_api::{ConfigPhase, REVOKED_PART, StatusReply};
use muster_provider::{Machine, MachineState};
use muster_store::NodeRecord;
use muster_types::{ClusterName, GroupName, NodeName, Phase, Timestamp};

use crate::desired_state::DesiredState;
use crate::execute::expiry;
use crate::execute::up::{Noted, note_cluster, record_moves};
use crate::inspect::facts::{agents, ask_agents};
use crate::inspect::observe::{GROUP_TAG, MADE_FROM_TAG, node_of, observe};
use crate::inspect::ownership::{newest_generation, unrecorded_members};
use crate::inspect::protection::may_be_protected;
use crate::{Engine, EngineError, Overrides, stored};

/// The result of adopting a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adopted {
    /// Whether the state knew the cluster before.
    pub was_known: bool,
    /// Nodes that were added to the state.
    pub nodes: Vec<NodeName>,
    /// Nodes whose machine runs but whose agent does not answer this owner, with the reason.
    pub silent: Vec<(NodeName, String)>,
    /// Whether a node has another configuration than this state has recorded.
    pub has_changed_nodes: bool,
    /// Whether a node could not be asked for that.
    pub has_unchecked_nodes: bool,
}

impl Engine {
    /// Takes the cluster over: records listed machines that are not recorded, and makes the nodes refuse orders of the
    /// previous owner. Settings that are only in the cluster file are recorded by the next `up`.
    pub async fn adopt(&self, cluster: &ClusterName) -> Result<Adopted, EngineError> {
        let hold = self.hold(cluster).await?;
        let observation = observe(&self.config, cluster).await?;
        let replies = ask_agents(&self.config, &agents(&self.config, &observation)).await;
        hold.raise(&self.config, newest_generation(&replies, observation.machines.values()).max(hold.generation()))
            .await?;
        let (store, was_known) = (&self.config.store, observation.cluster.is_some());
        if !was_known && !observation.machines.is_empty() {
            let record = observation.record(&self.config.providers);
            let written = store.put_cluster(&record, hold.check()?).await;
            written.map_err(EngineError::store("record the cluster"))?;
        }
        let mut adopted = Adopted {
            was_known,
            nodes: Vec::new(),
            silent: Vec::new(),
            has_changed_nodes: false,
            has_unchecked_nodes: false,
        };
        for (node, assigned) in &observation.assignment.machines {
            let Some(machine) = observation.machines.get(&assigned.machine) else { continue };
            let reply = replies.get(node);
            let known = observation.records.get(node);
            if let Some(Ok(reply)) = reply {
                let applied = reply.config.as_ref().map(|config| &config.hash);
                adopted.has_changed_nodes |= known.map_or(was_known, |known| known.document_hash.as_ref() != applied);
                // Its recorded document would give that access back.
                adopted.has_changed_nodes |= was_known && reply.parts.contains_key(REVOKED_PART);
            } else {
                adopted.has_unchecked_nodes |= was_known;
            }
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
                (Some(Ok(status)), _) if !status.speaks_protocol() => {
                    let why = format!(
                        "its agent of release {} also obeys the former owner until `muster up` has upgraded it",
                        status.version
                    );
                    adopted.silent.push((node.clone(), why));
                }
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
        self.tag_generation(&hold, &observation).await?;
        // Machines that end by themselves may have an expiry that this state does not know.
        expiry::set_on_machines(&self.config, &hold, observation.cluster.and_then(|record| record.term)).await?;
        Ok(adopted)
    }

    /// Whether no machine or agent shows a change that the state lacks. A machine that is gone or off may be one.
    pub async fn matches_state(&self, cluster: &ClusterName) -> Result<bool, EngineError> {
        let observation = observe(&self.config, cluster).await?;
        let replies = ask_agents(&self.config, &agents(&self.config, &observation)).await;
        let is_recorded = |machine: &Machine| {
            let record = observation.records.get(&node_of(machine));
            machine.state == MachineState::Removing
                || record.is_some_and(|it| it.machine.as_ref() == Some(&machine.id) || it.token == machine.token)
        };
        let differs = |record: &NodeRecord| {
            let applied = replies.get(&record.name).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
            let runs = observation.machine(&record.name).is_some_and(|it| it.state == MachineState::Running);
            match record.phase {
                Phase::Ready => !runs || applied.is_some_and(|it| record.document_hash.as_ref() != Some(&it.hash)),
                Phase::Stopped => runs,
                _ => false,
            }
        };
        Ok(observation.machines.values().all(is_recorded)
            && !observation.records.values().any(differs)
            && unrecorded_members(&self.config, cluster, &replies).await?.is_empty())
    }

    /// The sizes of the groups that have more nodes than an outdated state has recorded from `scale`.
    pub async fn forgotten_sizes(
        &self,
        desired_state: &dyn DesiredState,
    ) -> Result<BTreeMap<GroupName, u32>, EngineError> {
        let observation = observe(&self.config, desired_state.cluster()).await?;
        let Some(record) = &observation.cluster else { return Ok(BTreeMap::new()) };
        // The tag of a machine has the first name of a group that was renamed.
        let mut sizes = BTreeMap::new();
        for group in observation.existing().values().flatten().filter_map(|node| desired_state.group_of(node)) {
            *sizes.entry(group).or_default() += 1;
        }
        sizes.retain(|group, size| record.scaled.get(group).is_some_and(|scaled| scaled < size));
        Ok(sizes)
    }

    /// Records the settings of the cluster file, and the nodes whose configuration already matches it, so that the next `up`
    /// has nothing to do for them.
    pub async fn recall(&self, desired_state: &dyn DesiredState) -> Result<(), EngineError> {
        let hold = self.hold(desired_state.cluster()).await?;
        let mut prepared = self.prepare(desired_state, &Overrides::default()).await?;
        record_moves(&self.config, &hold, &prepared.moves, &mut prepared.observation).await?;
        let observation = &prepared.observation;
        let noted = Noted { observation, desired: &prepared.desired, overrides: prepared.overrides };
        note_cluster(&self.config, &hold, desired_state, noted).await?;
        for node in &prepared.desired {
            let Some(record) = observation.records.get(&node.name) else { continue };
            let reply = prepared.replies.get(&node.name).and_then(|reply| reply.as_ref().ok());
            let applied = reply.and_then(|reply| reply.config.as_ref()).map(|config| config.hash.as_str());
            let rendered = desired_state.render(&node.name, &prepared.known.members).ok();
            let matching =
                rendered.filter(|rendered| record.document.is_none() && applied == Some(rendered.document.hash()));
            // The next file may lack the recipe whose data is on the machine.
            let keep = record.keep || node.keep;
            // A physical machine that was taken over has no tag with its definition.
            let is_booted =
                record.machine.as_ref().is_some_and(|id| self.config.providers.network_boot_of(id).is_some());
            let machine_hash =
                if is_booted && record.machine_hash.is_empty() { &node.machine_hash } else { &record.machine_hash };
            if matching.is_none() && keep == record.keep && *machine_hash == record.machine_hash {
                continue;
            }

            let mut record = NodeRecord { keep, machine_hash: machine_hash.clone(), ..record.clone() };
            if let Some(rendered) = matching {
                stored::set_applied(&mut record, &rendered.document);
            }
            let written = self.config.store.put_node(&record, hold.check()?).await;
            written.map_err(EngineError::store("record a node"))?;
        }
        Ok(())
    }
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
        agent_release: reply.map(|reply| reply.version.clone()),
        is_upgrading: false,
        failed_in_update: None,
        login_defect: None,
        updating_since: None,
        trial: None,
        keep: may_be_protected(reply),
        data: muster_types::NodeData::default(),
        values: std::collections::BTreeMap::new(),
    }
}
