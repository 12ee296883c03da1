//! Loads an existing cluster together with the file that it was created from.

mod missing_providers;
pub mod provider_settings;
pub mod read;
pub mod saved_files;
pub mod secrets;

use std::path::Path;

use muster_app::error::Failure;
use muster_app::paths;
use muster_engine::compile::Compiled;
use muster_types::ClusterName;

use crate::context::Context;
use crate::file::read::ReadOptions;
use crate::open::Opened;

/// A cluster file, and the cluster that it describes.
pub struct ClusterFile {
    pub compiled: Compiled,
    pub opened: Opened,
}

/// Reads a cluster file. If none is given and none is in the current folder, reads the file that the selected cluster was
/// created from, so that `muster up` works wherever a message suggests it.
pub async fn compile(context: &Context, file: Option<&Path>, reading: &ReadOptions) -> Result<Compiled, Failure> {
    let is_named = file.is_some() || reading.is_given();
    if !is_named && (context.cluster.is_some() || paths::default_file().is_none()) {
        let store = context.store()?;
        if let Ok(name) = context.choose(store.as_ref(), None).await
            && let Some(record) = store.cluster(&name).await?
            && let Some(file) = saved_files::accessible_file(&record, context)
        {
            return context.compile_again(&record, &file);
        }
    }
    context.compile_for_cluster(file, reading).await
}

/// Reads the copy of the selected cluster's file that was saved at the last `up`.
pub async fn compile_saved(context: &Context) -> Result<Compiled, Failure> {
    let store = context.store()?;
    let name = context.choose(store.as_ref(), None).await?;
    match store.cluster(&name).await? {
        Some(record) => saved_files::compile(&record, context),
        None => Err(context.unknown_cluster(store.as_ref(), &name).await?),
    }
}

/// Opens a cluster with the file and the secrets that were last applied, unless a file is given.
pub async fn open_applied(
    context: &Context,
    cluster: Option<&str>,
    file: Option<&Path>,
) -> Result<ClusterFile, Failure> {
    if file.is_some() {
        return Box::pin(open(context, cluster, file)).await;
    }
    let context =
        Context { cluster: cluster.map(str::to_owned).or_else(|| context.cluster.clone()), ..context.clone() };
    let mut compiled = compile_saved(&context).await?;
    let opened = context.with_saved_secrets().reopen(&mut compiled).await?;
    Ok(ClusterFile { compiled, opened })
}

/// Reads the file of a recorded cluster: the given one, else the one that it was created from, else the copy that was saved at
/// the last `up`.
pub async fn open(context: &Context, cluster: Option<&str>, file: Option<&Path>) -> Result<ClusterFile, Failure> {
    let store = context.store()?;
    let named = cluster.or(file.and_then(Path::to_str));
    let name: ClusterName = context.choose(store.as_ref(), named).await?;
    let Some(record) = store.cluster(&name).await? else {
        return Err(context.unknown_cluster(store.as_ref(), &name).await?);
    };
    let Some(file) = file.map(Path::to_owned).or_else(|| saved_files::accessible_file(&record, context)) else {
        let mut compiled = saved_files::compile(&record, context)?;
        // A remote client may never have had the file.
        if context.caller.is_none() && !matches!(record.file.as_str(), "" | "-") {
            let file = saved_files::shown(&record.file, context);
            context.reporter.notice(&format!("{file} not found: using the copy saved at the last `up` of {name}"));
        }
        let opened = context.with_saved_secrets().reopen(&mut compiled).await?;
        return Ok(ClusterFile { compiled, opened });
    };
    let mut compiled = context.compile_again(&record, &file)?;
    if compiled.spec.name.value != name {
        let message = format!("{} describes cluster {}, not {name}", file.display(), compiled.spec.name.value);
        return Err(Failure::usage(message, "give the cluster's own file with `--file`"));
    }
    let opened = context.create(&mut compiled).await?;
    Ok(ClusterFile { compiled, opened })
}
