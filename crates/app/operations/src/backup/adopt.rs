//! Recovers clusters whose state was lost.

use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_cluster::adoption::{self, Adoption};
use muster_cluster::context::Context;
use muster_cluster::file::read::{ReadOptions, source};
use muster_cluster::open::{Opened, orphans};
use muster_engine::compile::Compiled;
use muster_types::ClusterName;

pub struct AdoptRequest {
    /// Default: that of the file, or all that have a folder but no state.
    pub cluster: Option<ClusterName>,
    pub file: Option<PathBuf>,
    pub reading: ReadOptions,
    /// Whether the next `up` may generate the secrets that cannot be read from the nodes.
    pub new_secrets: bool,
}

/// Passes the result for each cluster to `adopted` at once, since the next cluster may fail.
pub async fn adopt(
    request: &AdoptRequest,
    mut adopted: impl FnMut(ClusterName, Adoption),
    context: &Context,
) -> Result<(), Failure> {
    let cluster = request.cluster.as_ref();
    if let Some(file) = &request.file {
        let mut compiled = compile(file, cluster, &request.reading, context)?;
        let adoption = Box::pin(adoption::with_file(&mut compiled, request.new_secrets, context)).await?;
        adopted(compiled.spec.name.value.clone(), adoption);
        return Ok(());
    }

    for opened in open(cluster, context).await? {
        adopted(opened.name.clone(), Box::pin(adoption::without_file(&opened, "adopt", context)).await?);
    }
    Ok(())
}

async fn open(cluster: Option<&ClusterName>, context: &Context) -> Result<Vec<Opened>, Failure> {
    let store = context.store()?;
    let names = match cluster {
        Some(name) => vec![name.clone()],
        None => orphans::names(context).await?,
    };
    let mut opened = Vec::new();
    for name in names {
        if store.cluster(&name).await?.is_some() {
            opened.push(context.open(Some(name.as_str())).await?);
        } else if let Some(found) = orphans::open(context, &name).await? {
            opened.push(found);
        } else if cluster.is_some() {
            return Err(context.unknown_cluster(store.as_ref(), &name).await?);
        }
    }
    Ok(opened)
}

/// Fails unless the file describes `cluster`.
fn compile(
    file: &Path,
    cluster: Option<&ClusterName>,
    reading: &ReadOptions,
    context: &Context,
) -> Result<Compiled, Failure> {
    let source = source(Some(file), context.reach.as_ref())?;
    let reading = context.with_kept_defaults(&source, reading)?;
    let compiled = context.compile_source(source, &reading)?;
    let described = &compiled.spec.name.value;
    if let Some(named) = cluster.filter(|named| *named != described) {
        let message = format!("{} describes cluster {described}, not {named}", file.display());
        return Err(Failure::usage(message, "give the cluster's own file, or the `--name` that it was created with"));
    }
    Ok(compiled)
}
