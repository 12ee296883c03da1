//! Removes files that a variable has switched off from the reloads that watch them.

use std::collections::BTreeSet;

use muster_doc::{Node, Tree};
use muster_recipe::CopySource;

/// Removes files that are not written from the watched files of reloads, and then reloads without any watched file.
pub(super) fn forget(config: &mut Tree, left_out: &[(&str, Option<&CopySource>)]) {
    let files = config.get("write_files").and_then(Tree::as_seq).unwrap_or_default();
    let own = |key| config.get("muster").and_then(|block| block.get(key)?.as_seq()).unwrap_or_default();
    let listed =
        own("reload").iter().filter(|entry| !matches!(crate::merge::kind_of(entry), Some("folders" | "attributes")));
    let paths = files
        .iter()
        .filter_map(|file| file.get("path"))
        .chain(listed.filter_map(|entry| entry.get("name")))
        .chain(own("absent"));
    let in_trees = own("reload").iter().filter_map(|entry| entry.get("watched")?.as_map()).flatten();
    let in_trees = in_trees.map(|(key, _)| key.text.as_str());
    let written: BTreeSet<String> = paths.filter_map(Tree::as_str).chain(in_trees).map(str::to_owned).collect();
    let gone = |path: &Tree| {
        path.as_str().is_some_and(|path| {
            let is_below = |other: &str| std::path::Path::new(other).starts_with(path);
            let is_in_tree =
                |root: &str, tree: &CopySource| tree.entry_at(root, path.trim_end_matches('/').as_bytes()).is_some();
            left_out.iter().any(|(other, copy)| is_below(other) || copy.is_some_and(|tree| is_in_tree(other, tree)))
                && !written.iter().any(|other| is_below(other))
        })
    };
    let Some(reloads) = child(config, "muster").and_then(|block| child(block, "reload")) else { return };
    let Node::Seq(items) = &mut reloads.node else { return };
    items.retain_mut(|item| {
        let Some(Tree { node: Node::Seq(watched), .. }) = child(item, "files") else { return true };
        let before = watched.len();
        watched.retain(|path| !gone(path));
        !watched.is_empty() || before == 0 || item.get("kind").is_some()
    });
}

pub(crate) fn child<'t>(tree: &'t mut Tree, key: &str) -> Option<&'t mut Tree> {
    let Node::Map(entries) = &mut tree.node else { return None };
    entries.iter_mut().find(|(known, _)| known.text == key).map(|(_, value)| value)
}
