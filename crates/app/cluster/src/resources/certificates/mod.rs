//! Plans, installs and observes the certificates of named CAs, and announces the ends of the other CAs.

pub mod conditions;
mod plan;
pub mod renewal;

use async_trait::async_trait;
use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_engine::Resource;
use muster_types::{ResourceKind, Timestamp};

use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use crate::context::Context;
use crate::open::ClusterFile;
use crate::resources::deadlines;
use plan::{CertificateObservation, CertificatePlan};

pub(super) struct Certificates;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for Certificates {
    type Seen = Option<CertificateObservation>;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        CertificateObservation::new(inputs).await
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, seen: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        let PlanInputs { cluster, context, .. } = *inputs;
        let Some(seen) = seen else { return Ok(ResourcePlan::default()) };
        let plan = CertificatePlan::new(seen, inputs);
        Ok(ResourcePlan::of(plan.changes.clone()).with_orders(Installation { plan, cluster, context }))
    }

    async fn plan_removal(&self, inputs: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        let names = inputs.opened.certificates.all().map_err(Failure::from).map(|nodes| {
            nodes.into_values().flat_map(|node| node.definitions).map(|definition| definition.name).collect()
        });
        // `remove::forget` revokes them, because that must also happen for a cluster that is given up without a run.
        ResourcePlan::removing(ResourceKind::Certificate, names, "it is revoked")
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        let HealthInputs { opened, context, status, .. } = inputs;
        let of_named_cas = conditions::conditions(status, opened).await;
        status.conditions.extend(of_named_cas);

        let now = Timestamp::now();
        status.conditions.push(deadlines::of_cluster_ca(opened.authority.as_deref(), now));
        status.conditions.extend(deadlines::of_controller(context, now));
        let Some(authority) = opened.authority.as_ref().filter(|it| it.first_pem() != it.ca_pem()) else {
            return Ok(());
        };
        for record in opened.nodes().await?.iter().filter(|it| authority.has_missed_rotation(&it.name, &it.token)) {
            let (node, cause) = (&record.name, "it still accepts the stolen keys, so its peers refuse it");
            let condition = Condition::new(ResourceKind::Certificate, format!("ca@{node}"), HealthState::Failed, cause);
            status.conditions.push(condition.with_remedy(format!("replace it, or run `muster access enrol {node}`")));
        }
        Ok(())
    }
}

struct Installation<'a> {
    plan: CertificatePlan,
    cluster: &'a ClusterFile,
    context: &'a Context,
}

#[async_trait]
impl Orders for Installation<'_> {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        if stage == Stage::AfterNodes {
            execution.is_complete &= plan::after_plan(self.cluster, &self.plan, execution, self.context).await;
        }
        Ok(())
    }
}
