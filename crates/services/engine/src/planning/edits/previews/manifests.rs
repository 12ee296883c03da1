//! Chooses the manifests of trees that a question about a document has to bring along.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{CloudConfig, Step};
use muster_types::NodeName;

use crate::content::Contents;
use crate::planning::prepared::Prepared;

/// A node keeps the manifests of the document that it has, which after a failed run is not the recorded one.
pub(crate) fn for_node(
    contents: &Contents,
    prepared: &Prepared,
    node: &NodeName,
    edit: &NodeEdit,
) -> Result<BTreeMap<String, String>, String> {
    let config = prepared.replies.get(node).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
    let present = edit.applied.iter().filter(|applied| config.is_some_and(|config| config.hash == applied.hash()));
    let known: BTreeSet<_> = present.flat_map(|applied| applied.copies()).map(|copy| copy.content).collect();

    let is_unknown = |step: &&Step| step.copy().is_some_and(|copy| copy.is_tree() && !known.contains(&copy.content));
    let steps = edit.next.steps.iter().filter(is_unknown).cloned().collect();
    contents.manifests(&CloudConfig { steps, ..CloudConfig::default() }).map_err(|error| error.to_string())
}
