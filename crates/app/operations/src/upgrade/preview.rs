//! Says what an upgrade would do to the state and to each cluster, and changes nothing.

use std::cmp::min_by;
use std::path::PathBuf;

use muster_api::StatusDocument;
use muster_app::document::{Document, VERSION as DOCUMENT_VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_cluster::store::migrations::preview::ConvertedCopy;
use muster_cluster::versions::History;
use muster_store::ClusterRecord;
use muster_types::upgrade::{compare, is_older};
use muster_types::{ClusterName, NodeName, fold};
use schemars::JsonSchema;
use serde::Serialize;

use super::notes::{self, UpgradeNote};
use super::{VERSION, behind, status};

/// What `muster upgrade` would do.
#[derive(Debug, Serialize, JsonSchema)]
pub struct UpgradePreview {
    pub version: Version,
    /// The version of this program.
    pub program: &'static str,
    /// Set if the state has to be converted: where its backup is saved first.
    pub backup: Option<PathBuf>,
    /// Always true.
    pub lists_clusters: bool,
    pub clusters: Vec<ClusterUpgrade>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ClusterUpgrade {
    pub name: ClusterName,
    /// The version of its oldest agent that answers.
    pub oldest_agent: Option<String>,
    /// Whether an older program has run its last `up`.
    pub needs_up: bool,
    /// Nodes whose agent is older than this program.
    pub behind: Vec<NodeName>,
    /// Nodes whose agent does not answer.
    pub silent: Vec<NodeName>,
    /// What could not be examined. The notes then include all that may apply.
    pub problems: Vec<String>,
    pub notes: Vec<UpgradeNote>,
}

impl Document for UpgradePreview {}

/// Without a name, it covers all clusters.
pub async fn preview(cluster: Option<&str>, context: &Context) -> Result<UpgradePreview, Failure> {
    let copy = ConvertedCopy::open(&context.paths)?;
    let mut preview = UpgradePreview {
        version: DOCUMENT_VERSION,
        program: VERSION,
        backup: copy.as_ref().map(|copy| copy.backup.clone()),
        lists_clusters: true,
        clusters: Vec::new(),
    };
    let is_named = cluster.is_some() || context.cluster.is_some();
    if !context.has_state() && !is_named {
        return Ok(preview);
    }

    let store = context.store()?;
    let records = if is_named {
        vec![muster_cluster::open::cluster_file::record(context, cluster).await?]
    } else {
        store.clusters().await?
    };
    for record in records {
        let found = async { status(&context.open(Some(record.name.as_str())).await?).await };
        let found = Box::pin(found).await.map_err(|failure| failure.message());
        preview.clusters.push(ClusterUpgrade::of(&record, found.as_ref().map_err(Clone::clone), context).await?);
    }
    Ok(preview)
}

impl ClusterUpgrade {
    pub(super) async fn of(
        record: &ClusterRecord,
        status: Result<&StatusDocument, String>,
        context: &Context,
    ) -> Result<Self, Failure> {
        let nodes = context.store()?.nodes(&record.name).await?;
        let file = saved_files::compile(record, context);
        let subjects = file.as_ref().ok().map(|file| notes::subjects(record, &nodes, file, context)).transpose()?;

        let listed = status.as_ref().map_or(&[][..], |status| &status.nodes);
        let oldest_agent = listed.iter().filter_map(|node| node.agent.clone()).min_by(|one, other| compare(one, other));
        let mut problems = Vec::from_iter(status.as_ref().err().cloned());
        problems.extend(file.err().map(|failure| format!("its file cannot be read: {}", failure.message())));
        let history = History::read(record, context)?;
        // A cluster without nodes has nothing to upgrade.
        let program = if nodes.is_empty() { Some(VERSION) } else { history.index.program() };
        let version = program.map(|program| {
            min_by(program, oldest_agent.as_deref().unwrap_or(program), |one, other| compare(one, other))
        });
        Ok(Self {
            name: record.name.clone(),
            notes: notes::concerning(version, subjects.as_ref()),
            needs_up: program.is_none_or(is_older),
            behind: status.iter().flat_map(|status| behind(status)).collect(),
            silent: listed.iter().filter(|node| node.agent.is_none()).map(|node| node.name.clone()).collect(),
            oldest_agent,
            problems,
        })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Self { name, oldest_agent, behind, silent, problems, notes, .. } = self;
        let mut lines = vec![match oldest_agent {
            Some(oldest) if !behind.is_empty() => format!("{name}: from {oldest} to {VERSION} on {}", fold(behind)),
            Some(_) if silent.is_empty() => format!("{name}: all agents are up to date ({VERSION})"),
            Some(_) => format!("{name}: the agents that answer are up to date ({VERSION})"),
            None => format!("{name}: no agent answers"),
        }];
        if oldest_agent.is_some() && !silent.is_empty() {
            lines.push(format!("  no agent answers on {}", fold(silent)));
        }
        lines.extend(problems.iter().map(|problem| format!("  {problem}")));
        lines.extend(notes.iter().map(|note| format!("  - {}", note.text)));
        lines
    }
}

impl UpgradePreview {
    pub fn lines(&self) -> Vec<String> {
        let conversion = self.backup.iter().map(|file| {
            format!("Any other command converts the state, and keeps the former state in {}.", file.display())
        });
        let mut lines: Vec<String> = conversion.collect();
        for cluster in &self.clusters {
            lines.extend(cluster.lines());
            if !cluster.behind.is_empty() || cluster.needs_up {
                lines.push("  Run `muster up` with its file.".to_owned());
            }
        }
        if lines.is_empty() {
            lines.push("There is no cluster to upgrade.".to_owned());
        }
        lines
    }
}
