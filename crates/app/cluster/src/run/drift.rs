//! Finds the differences between a cluster and its file, from the plan that `up` would make.

use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_engine::DriftReport;
use muster_types::ResourceKind;

use crate::context::Context;
use crate::health::{self, Checks};
use crate::open::{ClusterFile, EngineOptions};
use crate::run::FileGoal;

/// Changes nothing, and needs no lease.
pub async fn drift(cluster: &ClusterFile, context: &Context) -> Result<DriftReport, Failure> {
    let ClusterFile { compiled, opened } = cluster;
    let engine = opened.engine("drift", EngineOptions::default())?.engine;
    let mut report = match Box::pin(FileGoal::whole(cluster).plan(&engine, &context.quiet())).await {
        Ok(plan) => {
            let mut report = engine.drift_of(&plan.prepared);
            report.refusal = plan.hazard.as_ref().map(|error| muster_stdx::chain(error));
            report.conditions.extend(plan.hazard.map(|error| {
                let cause = format!("`up` will be refused: {error}");
                Condition::new(ResourceKind::File, "plan", HealthState::Warning, cause).with_remedy(error.hint())
            }));
            report
        }
        // The nodes can still be compared if the planner of another resource has failed.
        Err(failure) => {
            let cause = format!("only the nodes were compared: {}", opened.redactor().cleaned(&failure.message()));
            let condition = Condition::new(ResourceKind::File, "plan", HealthState::Unknown, cause);
            let conditions = vec![condition.with_remedy("`muster plan` shows how to correct that")];
            DriftReport { conditions, ..engine.drift(compiled).await? }
        }
    };

    let mut conditions = health::observe(opened, Checks::Run, context).await?.conditions;
    conditions.retain(|condition| condition.kind != ResourceKind::Node && condition.needs_attention());
    report.conditions.extend(conditions);
    Ok(report)
}
