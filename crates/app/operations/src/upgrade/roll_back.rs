//! Returns diskless nodes to their previous image.

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::{DirectGoal, Permit};
use muster_cluster::select::select;
use muster_cluster::state::lease;
use muster_store::NodeRecord;
use muster_types::NodeName;

/// Returns for each node the image that it boots from now on, or why that is unchanged.
pub async fn roll_back(nodes: &str, context: &Context) -> Result<Vec<(NodeName, Result<String, String>)>, Failure> {
    let (opened, records) = select(nodes, context).await?;
    let engine = opened.engine("metal rollback", EngineOptions::default())?.engine;
    lease::take(&engine, &opened.name, context).await?;
    let permit = DirectGoal::Revert.permit(&engine, &opened, context).await?;

    let mut results = Vec::new();
    for record in records {
        let result = roll_back_node(&permit, &opened, &record).await;
        results.push((record.name, result));
    }
    engine.release().await?;
    Ok(results)
}

async fn roll_back_node(permit: &Permit, opened: &Opened, record: &NodeRecord) -> Result<String, String> {
    match record.machine.as_ref().and_then(|machine| opened.providers.diskless(machine)) {
        Some((boot, id)) => {
            permit.roll_back(boot, &id).await.map_err(|error| format!("{}; {}", error.message, error.hint))
        }
        None => Err("it is not diskless".to_owned()),
    }
}
