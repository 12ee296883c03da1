//! Lets whoever watches a link of a tree also watch its target, and refuses entries behind such a link.

use std::collections::BTreeSet;

use muster_cloudinit::content::{EntryKind, Resolved};
use muster_cloudinit::plain_path;
use muster_doc::{Diagnostic, Node, Tree, codes};
use muster_recipe::path_below;

use super::Placed;
use crate::group::Part;
use crate::render::reloads::child;
use crate::render::rules::items;

/// Rewrites the `files` of all watchers.
pub(super) fn watch_targets(parts: &mut [(&Part, Tree)]) {
    let copies = parts.iter().filter_map(|(part, tree)| Placed::of(part.copy.as_ref()?, tree));
    let trees: Vec<Placed<'_>> = copies.filter(|copy| copy.source.manifest().is_some()).collect();
    for (_, part) in parts {
        for step in items(child(part, "muster").and_then(|own| child(own, "reload"))) {
            let Some(Tree { node: Node::Seq(files), .. }) = child(step, "files") else { continue };
            let with_targets = |file: Tree| {
                let paths =
                    file.as_str().and_then(|path| trees.iter().find_map(|tree| reached(tree, &plain_path(path))));
                let span = file.span;
                paths.map_or_else(|| vec![file], |paths| paths.into_iter().map(|path| Tree::text(path, span)).collect())
            };
            *files = std::mem::take(files).into_iter().flat_map(with_targets).collect();
        }
    }
}

/// The paths on the node whose changes show at or below the watched one. `None` if no link of the tree is involved.
fn reached(tree: &Placed<'_>, watched: &str) -> Option<BTreeSet<String>> {
    let manifest = tree.source.manifest()?;
    let start = path_below(&tree.path, watched.as_bytes())?;
    let mut found = BTreeSet::new();
    let mut waiting = vec![start];
    while let Some(Resolved { path, links }) = waiting.pop().and_then(|path| manifest.resolve(path)) {
        found.extend(links);
        let below = manifest.below(&path).iter().filter(|entry| matches!(entry.kind, EntryKind::Link(_)));
        if found.insert(path) {
            waiting.extend(below.map(|entry| &*entry.path));
        }
    }
    // A document cannot name a path that is not UTF-8, so the whole tree stands for it.
    let named = |path: &Vec<u8>| {
        String::from_utf8(tree.absolute(path)).map_or_else(|_| tree.path.clone(), |path| plain_path(&path))
    };
    (found.len() > 1).then(|| found.iter().map(named).collect())
}

/// Such an entry would write through the link, where the tree or another target of the link takes its place.
pub(super) fn entry_behind_link(tree: &Placed<'_>, declared: &BTreeSet<String>) -> Option<Diagnostic> {
    let is_link = |path: &&str| {
        let entry = tree.source.entry_at(&tree.path, path.as_bytes());
        entry.is_some_and(|entry| matches!(entry.kind, EntryKind::Link(_))) && !declared.contains(*path)
    };
    let mut inside = declared.range(tree.path.clone()..).take_while(|path| path.starts_with(&tree.path));
    let (path, link) =
        inside.find_map(|path| Some((path, path.match_indices('/').map(|(at, _)| &path[..at]).find(is_link)?)))?;
    let message = format!("`{path}` lies behind `{link}`, which is a link in this tree");
    let hint = "write the path to which the link leads, or give the tree `follow_links: true`";
    Some(Diagnostic::error(codes::FILE_PATH, message, hint).at(tree.entry.span, "this tree"))
}
