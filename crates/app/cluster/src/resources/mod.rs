//! Plans and observes the kinds of resources that change before or after the engine's work on nodes.
//!
//! See `docs/decisions/0104-resource-kinds.md`.

pub mod certificates;
pub mod deadlines;
pub mod expiry;
mod hosts;
pub mod learning;
pub mod notify;
pub mod people;
mod ports;
pub(crate) mod resource;
pub mod schedules;
pub mod services;
mod state;
mod tunnels;
mod workers;

use muster_app::error::Failure;
use muster_engine::{AnyResource, Kind};

use resource::{AroundNodes, HealthInputs, PlanInputs, RemovalInputs, ResourcePlan};

/// `None` for a kind that the engine implements alone.
fn implementation<'a: 'p, 'p>(kind: Kind) -> Option<&'p dyn AnyResource<AroundNodes<'a, 'p>>> {
    match kind {
        Kind::Networks
        | Kind::Cloud
        | Kind::HostFirewalls
        | Kind::Vpn
        | Kind::Boot
        | Kind::Volumes
        | Kind::Data
        | Kind::Access
        | Kind::PortFilters
        | Kind::Checks
        | Kind::Backups
        | Kind::Configuration => None,
        Kind::Expiry => Some(&expiry::Expiry),
        Kind::Hosts => Some(&hosts::ExistingHosts),
        Kind::State => Some(&state::State),
        Kind::Certificates => Some(&certificates::Certificates),
        Kind::Schedules => Some(&schedules::TaskSchedules),
        Kind::Notifications => Some(&notify::Notifications),
        Kind::Ports => Some(&ports::Ports),
        Kind::Workers => Some(&workers::Workers),
        Kind::Services => Some(&services::Services),
        Kind::People => Some(&people::People),
        Kind::Tunnels => Some(&tunnels::Tunnels),
    }
}

pub(crate) async fn plan<'a>(inputs: &PlanInputs<'a, '_>) -> Result<ResourcePlan<'a>, Failure> {
    let mut plan = ResourcePlan::default();
    for kind in Kind::ALL {
        let Some(resource) = implementation(*kind) else { continue };
        plan.append(resource.observe_and_plan(inputs).await?);
    }
    Ok(plan)
}

pub(crate) async fn plan_removal<'a>(inputs: &RemovalInputs<'a, '_>) -> ResourcePlan<'a> {
    let mut plan = ResourcePlan::default();
    for kind in Kind::ALL {
        let Some(resource) = implementation(*kind) else { continue };
        plan.append(resource.removal(inputs).await);
    }
    plan
}

pub(crate) async fn add_conditions(inputs: HealthInputs<'_>) -> Result<(), Failure> {
    let HealthInputs { status, opened, cluster, applied, context } = inputs;
    for kind in Kind::ALL {
        let Some(resource) = implementation(*kind) else { continue };
        resource.health(HealthInputs { status: &mut *status, opened, cluster, applied, context }).await?;
    }
    Ok(())
}
