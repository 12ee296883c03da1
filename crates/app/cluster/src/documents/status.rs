//! The document of `muster status`.

use muster_api::StatusDocument;
use muster_console::error::Failure;
use muster_store::ClusterRecord;

use crate::context::Context;
use crate::file::saved_files;
use crate::open::{EngineOptions, Opened};

/// For larger clusters, status shows the last health results: running the checks would take longer than everything else.
pub const HEALTH_NODES_MAX: usize = 32;

/// The document for `--json`.
pub async fn document(context: &Context, cluster: Option<&str>) -> Result<StatusDocument, Failure> {
    let opened = context.open(cluster).await?;
    let record = opened.store.cluster(&opened.name).await?;
    look(&opened, record, context).await
}

pub async fn look(
    opened: &Opened,
    record: Option<ClusterRecord>,
    context: &Context,
) -> Result<StatusDocument, Failure> {
    let engine = opened.engine("status", EngineOptions::default())?.engine;
    let is_small = opened.nodes().await?.len() <= HEALTH_NODES_MAX;
    let file = match record.filter(|record| is_small && !record.removing) {
        Some(record) => saved_files::look(&record, context).await,
        None => None,
    };
    Ok(match &file {
        Some(file) => engine.status_with_health(file, None).await?,
        None => engine.status(&opened.name).await?,
    })
}
