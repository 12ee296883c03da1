//! Postpones the expiry of a cluster.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::EngineOptions;
use muster_cluster::resources::expiry::pending;
use muster_cluster::run::DirectGoal;
use muster_cluster::state::lease;
use muster_cluster::store::reaper;
use muster_engine::ExpiryChange;
use muster_store::ClusterRecord;

pub async fn extend(cluster: Option<&str>, how: ExpiryChange, context: &Context) -> Result<ClusterRecord, Failure> {
    let opened = context.open(cluster).await?;
    let engine = opened.engine("extend", EngineOptions::default())?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let permit = DirectGoal::Adjust.permit(&engine, &opened, context).await?;

    let record = permit.prolong(&engine, &opened.name, how).await?;
    engine.release().await?;
    let Some(record) = record else {
        return Err(context.unknown_cluster(opened.store.as_ref(), &opened.name).await?);
    };
    if record.term.is_some() {
        reaper::call(&context.paths)?;
    } else {
        pending::settle(context).await?;
    }
    Ok(record)
}
