//! Plans the removal of a whole cluster: the plan towards no nodes.

use muster_plan::{Action, Plan, Policy, ResourceChange, ResourceVerb, Risk};
use muster_store::NodeRecord;
use muster_types::{ClusterName, Generation, MachineId, ResourceKind};

use crate::inspect::observe::{Observation, observe, volumes_of};
use crate::members::vpn::INVITED;
use crate::{Engine, EngineError, planning};

/// The plan of a removal, with the machines and records that it removes. `Engine::down` consumes it.
pub struct PreparedRemoval {
    plan: Plan,
    pub(crate) observation: Observation,
    /// The generation of the lease under which the plan was made.
    pub(crate) generation: Option<Generation>,
}

impl PreparedRemoval {
    pub fn plan(&self) -> &Plan {
        &self.plan
    }
}

impl Engine {
    /// Plans the removal of all nodes. Needs neither the lease, nor the cluster file, nor an answer from any agent.
    pub async fn plan_removal(&self, cluster: &ClusterName) -> Result<PreparedRemoval, EngineError> {
        let generation = self.generation().await;
        let observation = observe(&self.config, cluster).await?;
        let providers = observation.provider_names(&self.config.providers);
        let to_nothing = muster_plan::plan(&planning::inputs(&providers, &[], &observation, Policy::default()));

        let mut actions = Vec::new();
        let mut changes = Vec::new();
        for action in to_nothing.actions() {
            let reason = match &action.machine {
                None => "it has no machine",
                Some(machine) if self.outlives_cluster(machine) => "its machine leaves the cluster and keeps its disks",
                Some(_) => {
                    let record = observation.records.get(&action.node).filter(|_| !action.extra);
                    changes.extend(record.into_iter().flat_map(lost_data));
                    "its machine is deleted"
                }
            };
            // The consent to remove a cluster covers its data.
            actions.push(Action { reason: reason.to_owned(), protected: false, ..action.clone() });
        }

        let plan = Plan::of_removal(cluster.clone(), providers, actions).with_changes(changes);
        Ok(PreparedRemoval { plan, observation, generation })
    }

    fn outlives_cluster(&self, machine: &MachineId) -> bool {
        let provider = self.config.providers.of(machine);
        let capabilities = provider.capabilities();
        capabilities.existing_hosts.is_some() || capabilities.network_boot.is_some() || provider.name() == INVITED
    }
}

/// The entries for the volumes and the declared data of a node whose machine is deleted.
fn lost_data(record: &NodeRecord) -> Vec<ResourceChange> {
    let entry = |kind, name: String| {
        let change = ResourceChange::new(ResourceVerb::Remove, kind, name, "it is deleted with the machine");
        change.on(&record.name).with_risk(Risk::LOSES_DATA)
    };
    let volumes = volumes_of(record).into_keys().map(|name| entry(ResourceKind::Volume, name));
    let data = record.data.claims.keys().map(|name| entry(ResourceKind::Data, name.clone()));
    volumes.chain(data).collect()
}
