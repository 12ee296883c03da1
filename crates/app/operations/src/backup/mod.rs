//! Writes backups, and restores them with control over the nodes that still run.

pub mod adopt;
pub mod data;
pub mod overview;
pub mod scheduled;
pub mod stored;

use std::path::{Path, PathBuf};

use muster_app::document::{Document, VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::adoption;
use muster_cluster::context::Context;
use muster_cluster::restore::{self, Queue, Restored};
use muster_cluster::state::{self, backup};
use muster_cluster::store::backup_file::Written;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_engine::CLUSTER_TAG;
use muster_sql::Key;
use muster_storage::Transfers;
use muster_store::{ClusterRecord, StoreError};
use muster_types::{ClusterName, NodeName, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

/// Extension of the default file name.
const ENDING: &str = "muster-backup";

/// The backup that was written.
#[derive(Debug, Serialize, JsonSchema)]
pub struct BackupResult {
    pub version: Version,
    pub file: PathBuf,
    /// How many clusters it contains.
    pub clusters: usize,
    pub bytes: u64,
    /// Whether it contains tasks or schedules.
    pub has_queue: bool,
    /// The named CAs that it contains.
    pub authorities: Vec<String>,
}

/// The clusters that were restored.
#[derive(Debug, Serialize, JsonSchema)]
pub struct RestoreResult {
    pub version: Version,
    pub clusters: Vec<RestoredCluster>,
    pub queue: Queue,
    /// The named CAs.
    pub authorities: Vec<String>,
    /// Operators whose tokens work again, although they may have been removed since the backup.
    pub unverified_operators: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RestoredCluster {
    pub name: ClusterName,
    pub nodes: usize,
    /// Running nodes that do not accept the restored keys.
    pub silent: Vec<NodeName>,
    /// Why its machines could not be examined.
    pub problem: Option<String>,
}

impl Document for BackupResult {}
impl Document for RestoreResult {}

pub fn read_key(file: Option<&Path>) -> Result<Option<Key>, Failure> {
    Ok(file.map(Key::read).transpose().map_err(StoreError::from)?)
}

/// `file` must not exist; default: a name with the date, in the current folder.
pub fn new_file(file: Option<PathBuf>) -> Result<PathBuf, Failure> {
    let named = || PathBuf::from(format!("muster-{}.{ENDING}", Timestamp::now().strftime("%Y%m%d-%H%M%S")));
    let file = file.unwrap_or_else(named);
    if file.exists() {
        return Err(Failure::usage(format!("{} already exists", file.display()), "choose another file"));
    }
    Ok(file)
}

pub fn back_up(
    file: Option<PathBuf>,
    key: Option<&Key>,
    transfers: &Transfers,
    context: &Context,
) -> Result<BackupResult, Failure> {
    let file = new_file(file)?;
    let authorities = crate::ca::authorities(context).names()?;
    let Written { clusters, has_queue } =
        state::backup_log::keys::recording(context, || backup::write(&file, key, context))?;
    let unfinished = transfers.list().iter().filter(|found| !found.state.has_ended()).count();
    if unfinished > 0 {
        context.reporter.warning(&format!("unfinished transfers are not in the backup: {unfinished}"));
    }
    let bytes = fs_err::metadata(&file)?.len();
    Ok(BackupResult { version: VERSION, file, clusters, bytes, has_queue, authorities })
}

/// Restores the clusters in `only` and the named CAs in `cas`, or everything if both are empty.
pub async fn restore(
    file: &Path,
    key: Option<&Key>,
    only: &[ClusterName],
    cas: &[String],
    context: &Context,
) -> Result<RestoreResult, Failure> {
    let operators = ControllerDir::of(&context.paths).operators();
    let before = operators.all().unwrap_or_default();
    let Restored { clusters: chosen, queue, authorities } = restore::restore(file, key, only, cas, context).await?;
    match queue {
        Queue::Restored => context.reporter.detail(
            "Tasks and schedules restored. Tasks that were unfinished at the backup run when `muster serve` starts.",
        ),
        Queue::Skipped if only.is_empty() && cas.is_empty() => {
            context.reporter.warning("tasks and schedules were not restored, because this state has its own");
        }
        _ => {}
    }
    let mut clusters = Vec::new();
    for record in &chosen {
        clusters.push(take_over(record, context).await?);
    }
    let restored =
        operators.all().unwrap_or_default().into_iter().filter(|it| !before.contains(it) && !it.has_expired());
    let unverified_operators: Vec<String> = restored.map(|operator| operator.name).collect();
    if !unverified_operators.is_empty() {
        let names = unverified_operators.join(", ");
        context
            .reporter
            .notice(&format!("These operators have access again: {names}. `muster operator rm NAME` removes one."));
    }
    Ok(RestoreResult { version: VERSION, clusters, queue, authorities, unverified_operators })
}

/// Takes control of the nodes that are still running.
async fn take_over(record: &ClusterRecord, context: &Context) -> Result<RestoredCluster, Failure> {
    let nodes = context.store()?.nodes(&record.name).await?.len();
    state::backup_log::keys::record_restored(&record.name, context)?;
    // Lets providers rebuild records that the backup lacks, before they are opened again. Failures are reported below.
    if let Ok(providers) = context.providers_of(record).await {
        providers.list(&[(CLUSTER_TAG.to_owned(), record.owner_tag.clone())].into()).await.ok();
    }
    let adopt =
        async { adoption::without_file(&context.open(Some(record.name.as_str())).await?, "restore", context).await };
    let (silent, problem) = match Box::pin(adopt).await {
        Ok(adoption) => (adoption.adopted.silent.into_iter().map(|(node, _)| node).collect(), None),
        Err(failure) => (Vec::new(), Some(failure.message())),
    };
    if context.reporter.wants_details() {
        let name = &record.name;
        context.reporter.notice(&format!("{name}: {nodes} nodes restored; update the cluster with `muster up`"));
        if let Some(problem) = &problem {
            context.reporter.notice(&format!("{name}: cannot examine its machines: {problem}"));
        }
        if !silent.is_empty() {
            let silent = muster_types::fold(&silent);
            context.reporter.notice(&format!("{name}: nodes that were not reached with its keys: {silent}"));
        }
        if problem.is_some() || !silent.is_empty() {
            context.reporter.hint(&format!("when they can be reached, run `muster state adopt {name}`"));
        }
        if let Some(term) = context.store()?.cluster(name).await?.and_then(|now| now.term) {
            context.reporter.notice(&muster_cluster::resources::expiry::text::sentence(
                name.as_str(),
                term.ends_at,
                term.idle_ms,
            ));
        } else if record.term.is_some() && problem.is_some() {
            context
                .reporter
                .notice(&format!("{name}: its expiry is not restored, but machines of EC2 keep theirs until then"));
        } else if record.term.is_some() {
            context.reporter.notice(&format!("{name}: its expiry is not restored"));
        }
    }
    Ok(RestoredCluster { name: record.name.clone(), nodes, silent, problem })
}
