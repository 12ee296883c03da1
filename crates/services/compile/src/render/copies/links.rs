//! Follows the links within a tree, so that whoever watches a link also watches its target.

use std::collections::{BTreeSet, VecDeque};

use muster_cloudinit::content::{EntryKind, Manifest};
use muster_cloudinit::plain_path;
use muster_doc::{Node, Tree};
use muster_recipe::path_below;

use super::Placed;
use crate::group::Part;
use crate::render::reloads::child;
use crate::render::rules::items;

/// As many as the kernel follows for one path.
const LINKS_MAX: usize = 40;

/// Where a path of a tree leads.
pub(super) struct Resolved {
    /// Empty for the tree itself.
    pub(super) path: Vec<u8>,
    /// The links on the way.
    links: Vec<Vec<u8>>,
}

/// `None` if the path leads to nothing.
pub(super) fn resolve(manifest: &Manifest, path: &[u8]) -> Option<Resolved> {
    let mut rest: VecDeque<&[u8]> = path.split(|byte| *byte == b'/').collect();
    let mut names: Vec<&[u8]> = Vec::new();
    let mut links = Vec::new();
    while let Some(name) = rest.pop_front() {
        match name {
            b"" | b"." => {}
            b".." => names.truncate(names.len().checked_sub(1)?),
            name => {
                names.push(name);
                let entry = manifest.get(&names.join(&b'/'))?;
                if let EntryKind::Link(target) = &entry.kind {
                    links.push(entry.path.clone());
                    if links.len() > LINKS_MAX {
                        return None;
                    }
                    names.pop();
                    target.rsplit(|byte| *byte == b'/').for_each(|name| rest.push_front(name));
                }
            }
        }
    }
    Some(Resolved { path: names.join(&b'/'), links })
}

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
    while let Some(Resolved { path, links }) = waiting.pop().and_then(|path| resolve(manifest, path)) {
        found.extend(links);
        let prefix = [path.as_slice(), b"/"].concat();
        if found.insert(path) {
            let later = &manifest.entries()[manifest.entries().partition_point(|entry| entry.path < prefix)..];
            let below = later.iter().take_while(|entry| entry.path.starts_with(&prefix));
            waiting.extend(below.filter(|entry| matches!(entry.kind, EntryKind::Link(_))).map(|entry| &*entry.path));
        }
    }
    // A document cannot name a path that is not UTF-8, so the whole tree stands for it.
    let named = |path: &Vec<u8>| {
        String::from_utf8(tree.absolute(path)).map_or_else(|_| tree.path.clone(), |path| plain_path(&path))
    };
    (found.len() > 1).then(|| found.iter().map(named).collect())
}
