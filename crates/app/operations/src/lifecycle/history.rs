//! Lists the versions of a cluster, and compares two of them.

use muster_app::document::{VERSION, Version as DocumentVersion};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::outcome::VersionResult;
use muster_cluster::context::Context;
use muster_cluster::open::cluster_file;
use muster_cluster::versions::differences::{self, FileDifference};
use muster_cluster::versions::{History, Version};
use muster_engine::Redactor;
use muster_pki::Secrets;
use muster_types::{ClusterName, NodeName, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

/// The versions to compare.
#[derive(Debug, Clone, Copy)]
pub struct DiffRequest {
    /// Default: the latest.
    pub to: Option<u64>,
    /// Default: the one that was current before it.
    pub from: Option<u64>,
}

/// The configurations that were applied to a cluster.
#[derive(Debug, Serialize, JsonSchema)]
pub struct VersionList {
    version: DocumentVersion,
    pub cluster: ClusterName,
    /// The version that repairs and `scale` use; 0 if there is none.
    pub current: u64,
    /// The version to which `rollback` returns by default.
    pub rollback: Option<u64>,
    /// The newest comes first.
    pub versions: Vec<ListedVersion>,
    /// Only if a comparison was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub differences: Option<VersionDifferences>,
}

/// One configuration that was applied.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedVersion {
    pub number: u64,
    /// Null, like `at`, if it was not recorded.
    pub author: Option<String>,
    pub at: Option<Timestamp>,
    /// The commit of Git that was checked out. The files may have had further edits.
    pub commit: Option<String>,
    pub result: VersionResult,
    /// The version to which it is a rollback.
    pub restores: Option<u64>,
    /// The nodes that are on it now.
    pub nodes: Vec<NodeName>,
}

/// The files that differ between two versions.
#[derive(Debug, Serialize, JsonSchema)]
pub struct VersionDifferences {
    /// Null if no earlier version is kept.
    pub from: Option<u64>,
    pub to: u64,
    pub files: Vec<FileDifference>,
}

documents! {
    pub const DOCUMENTS:
    "history" => VersionList,
}

/// Reads only the store.
pub async fn history(diff: Option<DiffRequest>, context: &Context) -> Result<VersionList, Failure> {
    let record = cluster_file::selected_record(context).await?;
    let history = History::read(&record, context)?;
    let index = &history.index;

    let mut differences = None;
    if let Some(DiffRequest { to, from }) = diff {
        let to = history.version(to.unwrap_or_else(|| index.latest_number()))?;
        let from = from.or_else(|| index.get(to.base).map(|base| base.number));
        let redactor = Redactor::new(Secrets::read(&context.pki(&record.name))?.values().cloned().collect());
        let files = differences::between(&history, from, to.number, redactor)?;
        differences = Some(VersionDifferences { from, to: to.number, files });
    }

    let mut nodes = index.nodes_by_version(&context.store()?.nodes(&record.name).await?);
    let listed = |version: &Version| {
        let Version { number, author, at, commit, result, restores, .. } = version.clone();
        ListedVersion { number, author, at, commit, result, restores, nodes: nodes.remove(&number).unwrap_or_default() }
    };
    Ok(VersionList {
        version: VERSION,
        cluster: record.name,
        current: index.current,
        rollback: index.rollback_target().map(|target| target.number),
        versions: index.versions.iter().rev().map(listed).collect(),
        differences,
    })
}
