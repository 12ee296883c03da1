//! Plans and observes the kinds of resources that change before or after the engine's work on nodes.
//!
//! See `docs/decisions/0104-resource-kinds.md`.

pub mod certificates;
mod expiry;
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

use muster_api::StatusDocument;
use muster_app::error::Failure;
use muster_engine::Kind;

use resource::{AnyResource, HealthInputs, PlanInputs, RemovalInputs, ResourcePlan};

/// `None` for a kind that the engine implements alone.
fn implementation(kind: Kind) -> Option<&'static dyn AnyResource> {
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

fn all() -> Vec<&'static dyn AnyResource> {
    Kind::ALL.iter().copied().filter_map(implementation).collect()
}

pub(crate) async fn plan<'a>(inputs: &PlanInputs<'a, '_>) -> Result<ResourcePlan<'a>, Failure> {
    let mut plan = ResourcePlan::default();
    for resource in all() {
        plan.append(resource.observe_and_plan(inputs).await?);
    }
    Ok(plan)
}

pub(crate) fn plan_removal<'a>(inputs: &RemovalInputs<'a, '_>) -> ResourcePlan<'a> {
    let mut plan = ResourcePlan::default();
    for resource in all() {
        plan.append(resource.removal(inputs));
    }
    plan
}

pub(crate) async fn add_conditions(inputs: HealthInputs<'_>, status: &mut StatusDocument) -> Result<(), Failure> {
    for resource in all() {
        resource.health(inputs, status).await?;
    }
    Ok(())
}
