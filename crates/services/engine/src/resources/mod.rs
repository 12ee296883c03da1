//! Adds the resources other than nodes to a plan; see `docs/decisions/0080-one-plan.md`.
//!
//! Each kind returns its entries together with the orders that carry them out, and a run has nothing but those orders.

mod access;
pub(crate) mod cloud;
mod cloud_routes;
mod data;
pub(crate) mod expiry;
mod firewall;
pub(crate) mod network_boot;
pub mod schedules;
mod volumes;

use std::time::Duration;

use muster_plan::ResourceChange;
use muster_spec::Lifetime;
use muster_store::Expiry;
use muster_types::{ResourceKind, Timestamp};

use crate::inspect::systems;
use crate::members::vpn;
use crate::planning::prepared::Prepared;
use crate::{DesiredState, Engine, EngineError};

impl Prepared {
    /// The same plan with this expiry instead of that of the file.
    pub fn expiring_after(mut self, time: Duration) -> Self {
        self.requested.lifetime.get_or_insert_default().given = Some(time);
        self.overrides.lifetime = self.requested.lifetime;
        let change = expiry_change(&self);
        Self { plan: self.plan.without_changes_of(ResourceKind::Expiry).with_changes(change), ..self }
    }

    /// The lifetime that the cluster has after the run.
    pub fn lifetime(&self) -> Lifetime {
        expiries(self).1.map(expiry::lifetime).unwrap_or_default()
    }
}

impl Engine {
    /// Changes nothing.
    pub(crate) async fn plan_resources(
        &self,
        desired_state: &dyn DesiredState,
        mut prepared: Prepared,
    ) -> Result<Prepared, EngineError> {
        prepared.systems = systems::observe(&self.config, &prepared).await;
        prepared.warnings.extend(systems::check_plan(&prepared)?);
        let of_vpn = Box::pin(vpn::plan::changes(&self.config, desired_state, &mut prepared)).await?;
        let expires = expiries(&prepared).1.is_some_and(|expiry| expiry.ends_at.is_some());
        let cloud::CloudPlan { mut changes, summaries, mut orders, warnings } =
            Box::pin(cloud::plan(&self.config, &prepared, expires)).await?;
        prepared.warnings.extend(warnings);
        let of_hosts = Box::pin(firewall::plan(&self.config, &prepared)).await;
        changes.extend(of_vpn.into_iter().chain(of_hosts.changes));
        orders.extend(of_hosts.orders.into_iter().map(cloud::CloudOrder::of_host));
        prepared.warnings.extend(of_hosts.warnings);
        changes.extend(Box::pin(network_boot::plan(&self.config, &mut prepared)).await?);
        changes.extend(volumes::plan(&self.config, &prepared).await?);
        changes.extend(data::plan(&self.config, desired_state, &prepared).await?);
        changes.extend(Box::pin(access::plan(self, desired_state, &prepared)).await);
        changes.extend(expiry_change(&prepared));
        prepared.plan =
            prepared.plan.with_changes(changes).with_clouds(summaries).with_hosts(&desired_state.reading().hosts);
        prepared.cloud_orders = orders;
        Ok(prepared)
    }
}

/// The expiry before and after the run.
fn expiries(prepared: &Prepared) -> (Option<Expiry>, Option<Expiry>) {
    let Prepared { observation, overrides, .. } = prepared;
    let old = observation.cluster.as_ref().and_then(|record| record.term);
    (old, overrides.lifetime.map_or(old, |wanted| expiry::next(old, wanted, overrides.extent, Timestamp::now())))
}

fn expiry_change(prepared: &Prepared) -> Option<ResourceChange> {
    let (old, new) = expiries(prepared);
    let is_given = prepared.overrides.lifetime?.given.is_some();
    Some(expiry::change(old, new)?.intended_if(is_given || prepared.observation.machines.is_empty()))
}
