//! Shows the lasting warnings of a cluster in each plan, but in only one successful run.

use std::collections::BTreeSet;

use muster_types::{ClusterName, NodeName, NodeSet};

use crate::context::Context;

const DOCUMENT: &str = "known-warnings.json";

/// `is_preview`: the command only shows a plan. Programs always get all warnings.
pub(super) fn show(warnings: &[String], is_preview: bool, cluster: &ClusterName, context: &Context) {
    let shows_all = is_preview || warnings.is_empty() || !context.reporter.wants_details();
    let known = if shows_all { BTreeSet::new() } else { read(cluster, context) };
    let (known, new): (Vec<&String>, Vec<&String>) =
        warnings.iter().partition(|warning| for_each_node(warning).is_subset(&known));
    for warning in new {
        context.reporter.warning(warning);
    }
    match known.len() {
        0 => {}
        1 => context.reporter.detail("1 known warning still applies; `muster plan` shows it"),
        count => context.reporter.detail(&format!("{count} known warnings still apply; `muster plan` shows them")),
    }
}

/// After a successful run, which has changed these nodes.
pub(super) fn record(warnings: &[String], changed: &BTreeSet<NodeName>, cluster: &ClusterName, context: &Context) {
    let before = read(cluster, context);
    let known = known_after(&before, warnings, changed);
    if known != before
        && let Err(error) = context.documents_of(cluster).put_json(DOCUMENT, &known)
    {
        // The run has succeeded, and the warnings are only shown again.
        tracing::debug!(%error, "cannot record the known warnings");
    }
}

/// A run warns only about the nodes that it changes, so the warnings about the others remain.
fn known_after(before: &BTreeSet<String>, warnings: &[String], changed: &BTreeSet<NodeName>) -> BTreeSet<String> {
    let node_of = |warning: &String| warning.split_once(": ")?.0.parse::<NodeName>().ok();
    let of_others = before.iter().filter(|warning| node_of(warning).is_some_and(|node| !changed.contains(&node)));
    warnings.iter().flat_map(|warning| for_each_node(warning)).chain(of_others.cloned()).collect()
}

/// Repeats a warning that begins with a node set for each of its nodes.
fn for_each_node(warning: &str) -> BTreeSet<String> {
    let repeated = || {
        let (nodes, text) = warning.split_once(": ").filter(|(nodes, _)| !nodes.contains(' '))?;
        Some(NodeSet::parse(nodes).ok()?.names()?.iter().map(|node| format!("{node}: {text}")).collect())
    };
    repeated().unwrap_or_else(|| [warning.to_owned()].into())
}

/// If they cannot be read, the warnings are shown again.
fn read(cluster: &ClusterName, context: &Context) -> BTreeSet<String> {
    context.documents_of(cluster).json(DOCUMENT).ok().flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_stays_known_when_a_run_changes_other_nodes() {
        let nodes = |names: &[&str]| names.iter().map(|name| name.parse().unwrap()).collect();
        let warnings = ["n[1-3]: untested".to_owned(), "no backup covers pages: none is set".to_owned()];
        let first = known_after(&BTreeSet::new(), &warnings, &nodes(&["n1", "n2", "n3"]));
        assert!(for_each_node("n1: untested").is_subset(&first) && for_each_node(&warnings[1]).is_subset(&first));
        assert!(!for_each_node("n[3-4]: untested").is_subset(&first));

        let second = known_after(&first, &["n1: untested".to_owned()], &nodes(&["n1", "n2"]));
        assert_eq!(Vec::from_iter(second), ["n1: untested", "n3: untested"]);
    }
}
