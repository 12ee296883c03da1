//! `muster restore`: restores clusters from a backup.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use muster_cluster::context::Context;
use muster_cluster::lease;
use muster_cluster::open::{EngineOptions, holder};
use muster_console::documents;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::{VERSION, Version};
use muster_store::{ClusterRecord, Store};
use muster_store_sqlite::{KeptFile, SqliteStore};
use muster_types::{ClusterName, NodeName};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Duration of the lease while a cluster is restored.
const LEASE_MS: u64 = 600_000;
/// Marker file in the folder of a cluster that is being restored: if it exists after a crash, the restore starts again.
const MARK: &str = ".restoring";
/// This file in the folder of a cluster's keys is written last: if it exists, the keys are complete.
const CA: &str = "ca.crt";
/// Maximum number of events to restore.
const EVENTS_MAX: usize = 100_000;

/// Restore the state, keys and secrets of clusters from a backup
///
/// Existing clusters are never overwritten; if only the keys of a cluster were lost, only its keys are restored. Running
/// nodes are taken over, and then refuse orders from other machines that controlled them since. Changes since the backup
/// are corrected by the next `muster up`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster restore monday.muster-backup\n  muster restore monday.muster-backup demo web"
)]
pub(crate) struct Args {
    /// The backup file
    file: PathBuf,
    /// Restore only these clusters
    clusters: Vec<ClusterName>,
}

/// The clusters that were restored.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Document {
    version: Version,
    clusters: Vec<RestoredCluster>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct RestoredCluster {
    name: ClusterName,
    nodes: usize,
    /// Running nodes that do not accept the restored keys.
    silent: Vec<NodeName>,
    /// Why its machines could not be examined.
    problem: Option<String>,
}

/// The content of the backup file.
struct Backup {
    store: SqliteStore,
    files: Vec<KeptFile>,
}

documents! {
    const DOCUMENTS:
    "restore" => Document,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(6)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::HereOnly),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    muster_stdx::create_private_dir(&context.paths.state)?;
    // Opens a copy, because opening a database upgrades it to the current version.
    let temporary = tempfile::Builder::new().prefix(".restore-").tempdir_in(&context.paths.state)?;
    let copy = temporary.path().join("muster.db");
    let bad = |error: &dyn std::fmt::Display| {
        let hint = "give a file written by `muster backup`";
        Failure::new(format!("{} is not a valid backup: {error}", args.file.display()), hint, ExitStatus::BAD_FILE)
    };
    let mut file = fs_err::File::open(&args.file).map_err(|error| bad(&error))?;
    std::io::copy(&mut file, &mut muster_stdx::append_private(&copy)?)?;
    let files = muster_store_sqlite::kept_files(&copy).map_err(|error| bad(&muster_stdx::chain(&error)))?;
    let backup = Backup { store: SqliteStore::open(&copy)?, files };
    let store = context.store()?;
    let chosen = choose(&backup.store.clusters().await?, &args.clusters)?;
    refuse_existing(&chosen, store.as_ref(), context).await?;
    for record in &chosen {
        restore(record, &backup, store.as_ref(), context).await?;
    }
    let others = backup.files.iter().filter(|file| !file.path.starts_with("clusters/"));
    others.filter(|file| !context.paths.state.join(&file.path).exists()).try_for_each(|file| write(file, context))?;
    let mut documents = Vec::new();
    for record in &chosen {
        documents.push(take_over(record, context).await?);
    }
    if context.printer.is_text() && chosen.is_empty() {
        context.printer.note("The backup contains no clusters.");
    } else if !context.printer.is_text() {
        context.printer.json(&Document { version: VERSION, clusters: documents })?;
    }
    Ok(ExitStatus::DONE)
}

fn choose(found: &[ClusterRecord], wanted: &[ClusterName]) -> Result<Vec<ClusterRecord>, Failure> {
    if let Some(missing) = wanted.iter().find(|name| !found.iter().any(|record| record.name == **name)) {
        let names: Vec<&str> = found.iter().map(|record| record.name.as_str()).collect();
        let hint = format!("clusters in the backup: {}", names.join(", "));
        return Err(Failure::usage(format!("the backup has no cluster `{missing}`"), hint));
    }
    let wanted: BTreeSet<&ClusterName> = wanted.iter().collect();
    Ok(found.iter().filter(|record| wanted.is_empty() || wanted.contains(&record.name)).cloned().collect())
}

/// Whether the state contains this same cluster: then only its keys are restored, because everything else here is newer.
async fn is_known(record: &ClusterRecord, store: &dyn Store) -> Result<bool, Failure> {
    Ok(store.cluster(&record.name).await?.is_some_and(|known| known.owner_tag == record.owner_tag))
}

async fn refuse_existing(chosen: &[ClusterRecord], store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let mut existing = Vec::new();
    for record in chosen {
        let folder = context.paths.cluster(&record.name);
        // A folder without keys contains the data of machines whose keys were lost: they are taken over.
        let has_keys = context.paths.pki(&record.name).join(CA).exists();
        let is_other = store.cluster(&record.name).await?.is_some() && !is_known(record, store).await?;
        if (has_keys || is_other) && !folder.join(MARK).exists() {
            existing.push(record.name.as_str());
        }
    }
    if existing.is_empty() {
        return Ok(());
    }
    let message = format!("nothing was restored: {} already exists", existing.join(", "));
    let hint = "list the clusters to restore, or remove the existing ones first: `muster down NAME`. If only the \
                state was lost and the keys exist, use `muster adopt`";
    Err(Failure::usage(message, hint))
}

/// Writes the cluster's record last, so that a listed cluster is always complete.
async fn restore(record: &ClusterRecord, backup: &Backup, store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let Backup { store: backup, files } = backup;
    let name = &record.name;
    let lease = store.acquire(name, &holder("muster restore")?, LEASE_MS).await?;
    let lease = store.raise(&lease, backup.generation(name).await?).await?;
    let under = lease.generation;
    let folder = context.paths.cluster(name);
    if is_known(record, store).await? && !folder.join(MARK).exists() {
        let own = format!("clusters/{name}/pki/");
        let (last, keys): (Vec<_>, Vec<_>) =
            files.iter().filter(|file| file.path.starts_with(&own)).partition(|file| file.path.ends_with(CA));
        keys.into_iter().chain(last).try_for_each(|file| write(file, context))?;
        store.release(&lease).await?;
        return Ok(());
    }
    muster_stdx::create_private_dir(&folder)?;
    fs_err::write(folder.join(MARK), "")?;
    store.remove_cluster(name, under).await?;
    let own = format!("clusters/{name}/");
    files.iter().filter(|file| file.path.starts_with(&own)).try_for_each(|file| write(file, context))?;
    for node in backup.nodes(name).await? {
        let node = muster_store::NodeRecord { revision: 0, ..node };
        store.put_node(&node, under).await?;
    }
    for intent in backup.open_intents(name).await? {
        store.begin(&intent, under).await?;
    }
    if store.events(name, 1).await?.is_empty() {
        store.append_events(name, &backup.events(name, EVENTS_MAX).await?).await?;
    }
    // Clears the expiry, which may have passed meanwhile: a restored cluster must not be removed immediately.
    store.put_cluster(&ClusterRecord { revision: 0, term: None, ..record.clone() }, under).await?;
    fs_err::remove_file(folder.join(MARK))?;
    store.release(&lease).await?;
    Ok(())
}

fn write(file: &KeptFile, context: &Context) -> Result<(), Failure> {
    let below = Path::new(&file.path);
    if !below.components().all(|part| matches!(part, Component::Normal(_))) {
        let message = format!("the backup contains a file outside of the state folder: {}", file.path);
        return Err(Failure::new(message, "do not use this file", ExitStatus::BAD_FILE));
    }
    let path = context.paths.state.join(below);
    muster_stdx::create_private_dir(path.parent().unwrap_or(&context.paths.state))?;
    muster_stdx::write_atomic(&path, &file.content, 0o600)?;
    Ok(())
}

/// Takes control of the nodes that are still running.
async fn take_over(record: &ClusterRecord, context: &Context) -> Result<RestoredCluster, Failure> {
    let opened = context.open(Some(record.name.as_str())).await?;
    let nodes = opened.nodes().await?.len();
    let engine = opened.engine("restore", EngineOptions::default())?.engine;
    lease::take(&engine, &record.name, context).await?;
    let adopted = engine.adopt(&record.name).await;
    engine.release().await?;
    let (silent, problem) = match adopted {
        Ok(adopted) => (adopted.silent.into_iter().map(|(node, _)| node).collect(), None),
        Err(error) => (Vec::new(), Some(muster_stdx::chain(&error))),
    };
    if context.printer.is_text() {
        let name = &record.name;
        context.printer.note(&format!("{name}: {nodes} nodes restored; update the cluster with `muster up`"));
        if let Some(problem) = &problem {
            context.printer.note(&format!("{name}: cannot examine its machines: {problem}"));
        }
        if !silent.is_empty() {
            let silent = muster_types::fold(&silent);
            context.printer.note(&format!("{name}: running nodes that do not accept its keys: {silent}"));
        }
    }
    Ok(RestoredCluster { name: record.name.clone(), nodes, silent, problem })
}
