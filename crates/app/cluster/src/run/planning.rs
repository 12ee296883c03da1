//! Makes the whole plan of a run. Commands that show a plan and those that carry it out get it from here.

use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::{Engine, Extent, has_unknown_length};
use muster_plan::Plan;

use crate::certificates::CertificatePlan;
use crate::context::Context;
use crate::file::{ClusterFile, saved_files, secrets};
use crate::hosts::{self, Hosts};
use crate::run::file_edits;
use crate::run::services::ServicePlan;
use crate::state::outdated;

/// A plan, with the orders for those of its entries that the engine does not carry out.
pub struct Planned {
    pub plan: Plan,
    /// `None`: the cluster has no services.
    pub services: Option<ServicePlan>,
    /// `None`: the cluster has no certificates of named CAs.
    pub certificates: Option<CertificatePlan>,
}

/// Changes nothing.
pub async fn plan(
    engine: &Engine,
    cluster: &ClusterFile,
    extent: Extent,
    hosts: Option<&Hosts<'_>>,
    context: &Context,
) -> Result<Planned, Failure> {
    let ClusterFile { compiled, opened } = cluster;
    let record = opened.store.cluster(&opened.name).await?.filter(|_| extent != Extent::Nodes);
    let applied = record.as_ref().and_then(|record| saved_files::compile(record, context).ok());
    // Commit 9ac127e did not record `--expires`. An end that neither file has asked for comes from that option, and stays.
    let keeps_end = record.and_then(|record| record.term).is_some_and(has_unknown_length)
        && compiled.spec.lifetime.expires.is_none()
        && applied.as_ref().is_some_and(|applied| applied.spec.lifetime == compiled.spec.lifetime);
    engine.apply_file(if keeps_end { Extent::Edits } else { extent }, compiled.spec.lifetime).await;
    let nodes = Box::pin(hosts::plan(engine, compiled, hosts)).await?;
    for warning in engine.warnings().await {
        context.reporter.warning(&warning.clone());
    }
    let services = Box::pin(ServicePlan::new(opened, compiled, &nodes, extent, context)).await?;
    let mut changes = services.as_ref().map(|services| services.changes.clone()).unwrap_or_default();
    let certificates = Box::pin(CertificatePlan::new(engine, cluster, &nodes, context)).await?;
    changes.extend(certificates.iter().flat_map(|certificates| certificates.changes.clone()));
    if extent != Extent::Nodes {
        changes.extend(Box::pin(hosts::recognition::changes(cluster, &nodes)).await?);
        changes.extend(super::schedules::changes(compiled, context)?);
        changes.extend(file_edits::changes(applied.as_ref(), cluster, &nodes));
        changes.extend(secrets::changed(compiled, context)?.keys().map(|name| file_edits::of_secret(name)));
        engine.name_open_ports(compiled.open_ports()).await;
    }
    Ok(Planned { plan: engine.add_changes(changes).await, certificates, services })
}

/// The plan of a run that nobody confirms, for the file that was last applied.
pub async fn plan_repair(engine: &Engine, compiled: &Compiled, context: &Context) -> Result<Plan, Failure> {
    outdated::refuse(&context.pki(&compiled.spec.name.value))?;
    let nodes = Box::pin(engine.plan(compiled)).await?;
    let services = Box::pin(ServicePlan::for_repair(compiled, &nodes, context)).await;
    Ok(engine.add_changes(services).await)
}
