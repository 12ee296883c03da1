//! Plans and observes the kinds of resources that change together with the nodes.
//!
//! Each kind returns its entries together with the orders that carry them out, and a run has nothing but those orders.

mod access;
pub mod backups;
pub(crate) mod boot;
mod checks;
pub(crate) mod cloud;
pub(crate) mod configuration;
mod data;
pub(crate) mod expiry;
pub(crate) mod firewall;
pub(crate) mod kind;
mod networks;
mod port_filters;
pub(crate) mod removal;
pub(crate) mod resource;
pub(crate) mod volumes;
pub(crate) mod vpn;
mod whole_plan;

use futures_util::future::join_all;
use muster_api::Condition;
use muster_plan::ResourceChange;

use crate::inspect::observe::current_hosts;
use crate::planning::hazards::images;
use crate::planning::prepared::Prepared;
use crate::planning::{moves, systems, wording};
use crate::{DesiredState, Engine, EngineError};
use kind::Kind;
use resource::{AnyResource, HealthInputs, PlanInputs, RemovalInputs, WithNodes};

/// `None` for a kind that the caller of the engine implements.
fn implementation<'a>(kind: Kind) -> Option<&'a dyn AnyResource<WithNodes<'a>>> {
    match kind {
        Kind::Networks => Some(&networks::Networks),
        Kind::Cloud => Some(&cloud::Cloud),
        Kind::HostFirewalls => Some(&firewall::HostFirewalls),
        Kind::Vpn => Some(&vpn::PrivateNetwork),
        Kind::Boot => Some(&boot::Boot),
        Kind::Volumes => Some(&volumes::Volumes),
        Kind::Data => Some(&data::Data),
        Kind::Access => Some(&access::AccessSettings),
        Kind::PortFilters => Some(&port_filters::PortFilters),
        Kind::Configuration => Some(&configuration::Configuration),
        Kind::Checks => Some(&checks::Checks),
        Kind::Backups => Some(&backups::Backups),
        Kind::Expiry => Some(&expiry::ClusterExpiry),
        Kind::Hosts
        | Kind::State
        | Kind::Certificates
        | Kind::Schedules
        | Kind::Notifications
        | Kind::Ports
        | Kind::Workers
        | Kind::People
        | Kind::Tunnels
        | Kind::Services => None,
    }
}

fn all<'a>() -> Vec<&'a dyn AnyResource<WithNodes<'a>>> {
    Kind::ALL.iter().copied().filter_map(implementation).collect()
}

impl Engine {
    /// Changes nothing.
    pub(crate) async fn plan_resources(
        &self,
        desired_state: &dyn DesiredState,
        mut prepared: Prepared,
    ) -> Result<Prepared, EngineError> {
        prepared.lasting_warnings = systems::check_plan(&prepared)?;

        prepared.warnings.extend(moves::hints(desired_state, &prepared));
        let mut changes = prepared.moves.changes(&prepared);
        changes.extend(images::refusals(&self.config, &prepared));
        let mut clouds = Vec::new();
        for kind in Kind::ALL {
            let Some(resource) = implementation(*kind) else { continue };
            let planned =
                resource.observe_and_plan(PlanInputs { engine: self, desired_state, prepared: &prepared }).await?;
            changes.extend(planned.changes);
            clouds.extend(planned.clouds);
            prepared.warnings.extend(planned.warnings);
            prepared.lasting_warnings.extend(planned.lasting_warnings);
            prepared.orders.extend(planned.orders);
        }

        let orders =
            backups::plan_with_others(PlanInputs { engine: self, desired_state, prepared: &prepared }, &mut changes)?;
        prepared.orders.extend(orders);

        let kept = configuration::kept_after(&self.config, &prepared, &changes);
        let known = configuration::kept_now(&self.config, &prepared.replies);
        let (effects, reading) = (wording::effects(&self.config, desired_state, &prepared), desired_state.reading());
        let plan = prepared.plan.with_changes(changes).with_clouds(clouds).with_kept(kept, &known);
        let plan = plan.with_hosts(&reading.hosts).with_effects(effects);
        let plan = plan.with_deleted_disks(|machine| !self.config.providers.of(machine).keeps_machines());
        let current = current_hosts(prepared.observation.cluster.as_ref(), &self.config.providers);
        prepared.plan = wording::with_host_names(plan, &reading, &current);
        Ok(prepared)
    }
}

pub(crate) async fn plan_removal(inputs: RemovalInputs<'_>) -> Vec<ResourceChange> {
    let removals: Vec<_> = all().into_iter().map(|resource| resource.removal(inputs)).collect();
    join_all(removals).await.concat()
}

pub(crate) async fn conditions(inputs: HealthInputs<'_>) -> Vec<Condition> {
    let observations: Vec<_> = all().into_iter().map(|resource| resource.health(inputs)).collect();
    join_all(observations).await.concat()
}
