//! Chooses the rows of the page "Upgrade notes" that concern a cluster.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::installation::Installation;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_engine::compile::Compiled;
use muster_store::{ClusterRecord, NodeRecord};
use muster_types::upgrade::compare;
use schemars::JsonSchema;
use serde::Serialize;

const PAGE: &str = include_str!("../../../../../docs/reference/upgrade-notes.md");
/// The state does not show who uses a command.
const NEVER_LISTED: &str = "commands";

/// Something to do or to expect.
#[derive(Debug, Serialize, JsonSchema)]
pub struct UpgradeNote {
    /// The release that has brought it.
    pub release: &'static str,
    pub text: &'static str,
    #[serde(skip)]
    subjects: Vec<&'static str>,
}

/// What a cluster uses, in the words of the page's first column.
pub(super) fn subjects(
    record: &ClusterRecord,
    nodes: &[NodeRecord],
    file: &Compiled,
    context: &Context,
) -> Result<BTreeSet<String>, Failure> {
    let groups = &file.spec.groups;
    let mut subjects: BTreeSet<String> = record.providers().map(|provider| provider.name.to_owned()).collect();
    subjects.extend(groups.iter().flat_map(|group| &group.recipes).map(|recipe| recipe.value.name.clone()));
    subjects.extend(file.spec.blocks.keys().cloned());

    let is_shared = context.shared()?.is_some();
    let has_controller =
        is_shared || ControllerDir::of(&context.paths).folder.exists() || Installation::here(context)?.is_some();
    let others = [
        ("all", true),
        ("worker", groups.iter().any(|group| group.worker.is_some())),
        ("data", nodes.iter().any(has_data)),
        // Tables of machines are among the files.
        ("inventories", !file.inventories.is_empty() || subjects.contains("metal")),
        ("CAs", !crate::ca::authorities(context).names()?.is_empty()),
        ("PostgreSQL", is_shared),
        ("controller", has_controller),
    ];
    subjects.extend(others.into_iter().filter(|(_, applies)| *applies).map(|(name, _)| name.to_owned()));
    Ok(subjects)
}

fn has_data(node: &NodeRecord) -> bool {
    node.keep || !node.data.claims.is_empty() || node.data.volumes.as_ref().is_some_and(|volumes| !volumes.is_empty())
}

/// The notes of the releases after `version`, the oldest release first. What is unknown excludes no note.
pub(super) fn concerning(version: Option<&str>, subjects: Option<&BTreeSet<String>>) -> Vec<UpgradeNote> {
    let applies = |name: &&str| *name != NEVER_LISTED && subjects.is_none_or(|known| known.contains(*name));
    let mut notes = all();
    notes.retain(|note| version.is_none_or(|version| compare(version, note.release).is_lt()));
    notes.retain(|note| note.subjects.iter().any(applies));
    notes.sort_by(|one, other| compare(one.release, other.release));
    notes
}

fn all() -> Vec<UpgradeNote> {
    let mut notes = Vec::new();
    for section in PAGE.split("\n## ").skip(1) {
        let release = section.lines().next().unwrap_or_default();
        let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |")?.split_once(" | "));
        // The first row has the titles.
        for (subjects, text) in rows.skip(1) {
            let subjects = subjects.split(", ").map(|name| name.trim_matches('`')).collect();
            notes.push(UpgradeNote { release, text, subjects });
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_row_of_the_page_is_read_and_has_subjects_that_a_cluster_can_have() {
        let notes = all();
        let rows = PAGE.lines().filter(|line| line.starts_with('|')).count();
        assert_eq!(notes.len(), rows - 2 * PAGE.matches("\n## ").count());

        let known = "all commands worker data inventories CAs PostgreSQL controller vpn ssh metal ec2 openstack local qemu docker";
        let recipes = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../recipes");
        for subject in notes.iter().flat_map(|note| &note.subjects) {
            assert!(known.split(' ').any(|name| name == *subject) || recipes.join(subject).is_dir(), "{subject}");
        }
    }

    #[test]
    fn only_later_releases_and_used_parts_are_listed() {
        let listed = |version, subjects: Option<&str>| {
            let subjects = subjects.map(|name| BTreeSet::from([name.to_owned()]));
            let mut releases: Vec<_> = concerning(version, subjects.as_ref()).iter().map(|note| note.release).collect();
            releases.dedup();
            releases.join(" ")
        };
        assert_eq!(listed(Some("0.3.0"), Some("slurm")), "0.4 0.5 0.6");
        assert_eq!(listed(Some("0.4.0"), Some("slurm")), "0.5 0.6");
        assert_eq!(listed(Some("0.4.0"), Some("proxy")), "");
        assert_eq!(listed(Some("0.5.0"), None), "0.6");
        assert_eq!(listed(Some("0.6.0"), None), "");
        assert_eq!(listed(None, Some("proxy")), "0.4");
        assert_eq!(listed(Some("0.4.0"), None), "0.5 0.6");
    }
}
