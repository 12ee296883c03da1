//! Loads an existing cluster together with the file that it was created from.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::paths;
use muster_engine::compile::Compiled;
use muster_store::ClusterRecord;

use crate::context::Context;
use crate::file::read::ReadOptions;
use crate::file::{objections, saved_files};
use crate::open::{Opened, checkout};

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
            if context.choosing.announcement.is_some() && context.is_implied(None, &name) {
                context.reporter.notice(&format!("File: {}", file.display()));
            }
            return context.compile_as_next(&record, &file);
        }
    }
    let compiled = context.compile_for_cluster(file, reading).await?;
    objections::check_if_new(&compiled, context).await?;
    Ok(compiled)
}

/// Reads the current version of the selected cluster.
pub async fn compile_saved(context: &Context) -> Result<Compiled, Failure> {
    saved_files::compile(&selected_record(context).await?, context)
}

pub async fn selected_record(context: &Context) -> Result<ClusterRecord, Failure> {
    record(context, None).await
}

pub async fn record(context: &Context, named: Option<&str>) -> Result<ClusterRecord, Failure> {
    let store = context.store()?;
    let name = context.choose(store.as_ref(), named).await?;
    match store.cluster(&name).await? {
        Some(record) => Ok(record),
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

/// Opens a cluster for a change other than `up`: like `open_to_compare`, but with the current version in place of a
/// checkout that may be outdated.
pub async fn open(context: &Context, cluster: Option<&str>, file: Option<&Path>) -> Result<ClusterFile, Failure> {
    let record = record(context, cluster.or(file.and_then(Path::to_str))).await?;
    let compiled = match file {
        Some(file) => Some(context.compile_again(&record, file)?),
        None => checkout::compile_if_current(&record, context)?,
    };
    Box::pin(open_with(context, &record, compiled)).await
}

/// Reads the file of a recorded cluster: the given one, else the one that it was created from, else its current
/// version.
pub async fn open_to_compare(
    context: &Context,
    cluster: Option<&str>,
    file: Option<&Path>,
) -> Result<ClusterFile, Failure> {
    let record = record(context, cluster.or(file.and_then(Path::to_str))).await?;
    let file = file.map(Path::to_owned).or_else(|| checkout::find(&record, context));
    let compiled = file.map(|file| context.compile_as_next(&record, &file)).transpose()?;
    Box::pin(open_with(context, &record, compiled)).await
}

async fn open_with(context: &Context, record: &ClusterRecord, file: Option<Compiled>) -> Result<ClusterFile, Failure> {
    let Some(mut compiled) = file else {
        let mut compiled = saved_files::compile(record, context)?;
        let opened = context.with_saved_secrets().reopen(&mut compiled).await?;
        return Ok(ClusterFile { compiled, opened });
    };
    if compiled.spec.name.value != record.name {
        let message = format!("{} describes cluster {}, not {}", compiled.path, compiled.spec.name.value, record.name);
        return Err(Failure::usage(message, "give the cluster's own file with `--file`"));
    }
    let opened = context.create(&mut compiled).await?;
    Ok(ClusterFile { compiled, opened })
}

/// Compiles the current version with the known secrets, for read-only commands. `None` if they cannot be read any more.
pub async fn look_at_saved(record: &ClusterRecord, context: &Context) -> Option<Compiled> {
    let mut compiled = saved_files::compile(record, context).ok()?;
    context.with_saved_secrets().quiet().look_at(&mut compiled).await.ok()?;
    Some(compiled)
}
