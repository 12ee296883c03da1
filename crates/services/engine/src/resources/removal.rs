//! Plans the removal of a whole cluster: the plan towards no nodes.

use muster_plan::{Action, Plan, Policy};
use muster_store::Reading;
use muster_types::{ClusterName, Generation};

use crate::inspect::observe::{Observation, current_hosts, observe};
use crate::resources::resource::RemovalInputs;
use crate::{DesiredState, Engine, EngineError, planning, resources};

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
        self.prepare_removal(cluster, false, None).await
    }

    /// The same plan with the single rules of firewalls, for which clouds and the hosts of the applied file are asked.
    pub async fn preview_removal(
        &self,
        cluster: &ClusterName,
        applied: Option<&dyn DesiredState>,
    ) -> Result<PreparedRemoval, EngineError> {
        self.prepare_removal(cluster, true, applied).await
    }

    async fn prepare_removal(
        &self,
        cluster: &ClusterName,
        is_preview: bool,
        applied: Option<&dyn DesiredState>,
    ) -> Result<PreparedRemoval, EngineError> {
        let config = &self.config;
        let generation = self.generation().await;
        let observation = observe(config, cluster).await?;
        let providers = observation.provider_names(&config.providers);
        let to_nothing = muster_plan::plan(&planning::inputs(&providers, &[], &observation, Policy::default()));

        let mut actions = Vec::new();
        for action in to_nothing.actions() {
            let reason = match &action.machine {
                None => "it has no machine",
                Some(machine) if config.providers.of(machine).keeps_machines() => {
                    "its machine leaves the cluster and keeps its disks"
                }
                Some(_) => "its machine is deleted",
            };
            // The consent to remove a cluster covers its data.
            actions.push(Action { reason: reason.to_owned(), protected: false, ..action.clone() });
        }
        let plan = Plan::of_removal(cluster.clone(), providers, actions);
        let current = current_hosts(observation.cluster.as_ref(), &config.providers);
        let plan = planning::wording::with_host_names(plan, &Reading::default(), &current);

        let desired = applied.map(|applied| planning::recorded_nodes(applied, &observation)).unwrap_or_default();
        let inputs = RemovalInputs { config, observation: &observation, plan: &plan, is_preview, desired: &desired };
        let changes = resources::plan_removal(inputs).await;
        Ok(PreparedRemoval { plan: plan.with_changes(changes), observation, generation })
    }
}
