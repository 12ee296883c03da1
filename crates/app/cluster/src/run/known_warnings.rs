//! Shows the lasting warnings of a cluster in each plan, but in only one successful run.

use std::collections::BTreeSet;

use muster_types::ClusterName;

use crate::context::Context;

const DOCUMENT: &str = "known-warnings.json";

/// `is_preview`: the command only shows a plan. Programs always get all warnings.
pub(super) fn show(warnings: &[String], is_preview: bool, cluster: &ClusterName, context: &Context) {
    let shows_all = is_preview || warnings.is_empty() || !context.reporter.wants_details();
    let known = if shows_all { BTreeSet::new() } else { read(cluster, context) };
    let (known, new): (Vec<&String>, Vec<&String>) = warnings.iter().partition(|warning| known.contains(*warning));
    for warning in new {
        context.reporter.warning(warning);
    }
    match known.len() {
        0 => {}
        1 => context.reporter.detail("1 known warning still applies; `muster plan` shows it"),
        count => context.reporter.detail(&format!("{count} known warnings still apply; `muster plan` shows them")),
    }
}

/// After a successful run. A run that changes no node has no warnings about systems, so it forgets none.
pub(super) fn record(warnings: &[String], changes_nodes: bool, cluster: &ClusterName, context: &Context) {
    let before = read(cluster, context);
    let mut known: BTreeSet<String> = warnings.iter().cloned().collect();
    if !changes_nodes {
        known.extend(before.iter().cloned());
    }
    if known != before
        && let Err(error) = context.documents_of(cluster).put_json(DOCUMENT, &known)
    {
        // The run has succeeded, and the warnings are only shown again.
        tracing::debug!(%error, "cannot record the known warnings");
    }
}

/// If they cannot be read, the warnings are shown again.
fn read(cluster: &ClusterName, context: &Context) -> BTreeSet<String> {
    context.documents_of(cluster).json(DOCUMENT).ok().flatten().unwrap_or_default()
}
