//! Finds what a plan changes in the files, accounts and mounts of nodes, by reading their current state. Changes nothing.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use muster_types::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

use super::file_diff::Difference;
use super::node_diff;
use crate::content::Contents;
use crate::planning::prepared::Prepared;
use crate::{DesiredState, Engine};

/// The same change of a file on one or more nodes.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct FileChange {
    pub nodes: Vec<NodeName>,
    /// `None` for what cannot be compared; `summary` has the reason.
    pub path: Option<String>,
    /// For people: `new, mode 0644`.
    pub summary: String,
    /// The hunks of a unified diff; empty if the content is not shown.
    pub diff: String,
}

impl Engine {
    /// The changes of files by a plan, sorted by path.
    pub async fn file_changes(&self, desired_state: &dyn DesiredState, prepared: &Prepared) -> Vec<FileChange> {
        let contents = Contents::of(&self.config, desired_state);
        let nodes = prepared.changed_nodes();
        let work: Vec<_> =
            nodes.iter().map(|node| node_diff::of(&self.config, (desired_state, &contents), prepared, node)).collect();
        let results: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        let mut grouped: BTreeMap<_, Vec<NodeName>> = BTreeMap::new();
        for (node, result) in nodes.into_iter().zip(results) {
            let mut add = |path, difference| grouped.entry((path, difference)).or_default().push(node.name.clone());
            match result {
                Ok(files) => files.into_iter().for_each(|(path, difference)| add(path, difference)),
                Err(reason) => {
                    add(None, Difference { summary: format!("not compared: {reason}"), diff: String::new() });
                }
            }
        }
        let grouped = grouped.into_iter();
        grouped.map(|((path, Difference { summary, diff }), nodes)| FileChange { nodes, path, summary, diff }).collect()
    }
}
