//! Plans the expiry of a cluster. A run stores it with the cluster's record.

use std::time::Duration;

use async_trait::async_trait;
use muster_api::Condition;
use muster_plan::ResourceChange;
use muster_spec::Lifetime;
use muster_store::Expiry;
use muster_types::{ResourceKind, Timestamp};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::planning::extent::Extent;
use crate::planning::prepared::Prepared;
use crate::planning::term;

pub(super) struct ClusterExpiry;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for ClusterExpiry {
    type Seen = ();

    async fn observe(&self, _: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        // The expiry is part of the cluster's record.
        Ok(())
    }

    fn plan(&self, inputs: PlanInputs<'a>, (): Self::Seen) -> Result<ResourcePlan, EngineError> {
        Ok(ResourcePlan::of(expiry_change(inputs.prepared).into_iter().collect()))
    }

    async fn plan_removal(&self, _: RemovalInputs<'a>) -> Vec<ResourceChange> {
        Vec::new()
    }

    async fn conditions(&self, _: HealthInputs<'a>) -> Vec<Condition> {
        // Only the caller knows the process that removes expired clusters.
        Vec::new()
    }
}

impl Prepared {
    /// The same plan with this expiry instead of that of the file.
    pub fn expiring_after(mut self, time: Duration) -> Self {
        self.requested.lifetime.get_or_insert_default().given = Some(time);
        self.overrides.lifetime = self.requested.lifetime;
        let change = expiry_change(&self);
        Self { plan: self.plan.without_changes_of(ResourceKind::Expiry).with_changes(change), ..self }
    }

    /// Keeps the run from bringing the end of the cluster forward. Returns what is left to do, if the plan does that.
    pub(crate) fn defer_sooner_expiry(&mut self) -> Option<term::WantedExpiry> {
        expiry_change(self).filter(|change| change.risk.loses_data && self.overrides.extent == Extent::Everything)?;
        let wanted = self.overrides.lifetime?;
        self.overrides.lifetime = Some(term::WantedExpiry { only_extends: true, ..wanted });
        self.requested.lifetime = self.overrides.lifetime;
        Some(wanted)
    }

    /// The lifetime that the cluster has after the run.
    pub fn lifetime(&self) -> Lifetime {
        expiries(self).1.map(term::lifetime).unwrap_or_default()
    }
}

/// The expiry before and after the run.
pub(super) fn expiries(prepared: &Prepared) -> (Option<Expiry>, Option<Expiry>) {
    let Prepared { observation, overrides, .. } = prepared;
    let old = observation.cluster.as_ref().and_then(|record| record.term);
    (old, overrides.lifetime.map_or(old, |wanted| term::next(old, wanted, overrides.extent, Timestamp::now())))
}

fn expiry_change(prepared: &Prepared) -> Option<ResourceChange> {
    let (old, new) = expiries(prepared);
    let is_given = prepared.overrides.lifetime?.given.is_some();
    Some(term::change(old, new)?.intended_if(is_given || prepared.observation.machines.is_empty()))
}
