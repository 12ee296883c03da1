//! Follows the links within a tree.

use std::collections::VecDeque;

use super::{Entry, EntryKind, InvalidManifest, Manifest, TREE_ENTRIES_MAX};

/// As many as the kernel follows for one path.
const LINKS_MAX: usize = 40;

/// Where a path of a tree leads.
pub struct Resolved {
    /// Empty for the tree itself.
    pub path: Vec<u8>,
    /// The links on the way.
    pub links: Vec<Vec<u8>>,
}

impl Manifest {
    pub fn has_links(&self) -> bool {
        self.entries().iter().any(|entry| matches!(entry.kind, EntryKind::Link(_)))
    }

    /// `None` if the path leads to nothing.
    pub fn resolve(&self, path: &[u8]) -> Option<Resolved> {
        let mut rest: VecDeque<&[u8]> = path.split(|byte| *byte == b'/').collect();
        let mut names: Vec<&[u8]> = Vec::new();
        let mut links = Vec::new();
        while let Some(name) = rest.pop_front() {
            match name {
                b"" | b"." => {}
                b".." => names.truncate(names.len().checked_sub(1)?),
                name => {
                    names.push(name);
                    let entry = self.get(&names.join(&b'/'))?;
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

    /// The entries at any depth below a folder.
    pub fn below(&self, folder: &[u8]) -> &[Entry] {
        let prefix = [folder, b"/"].concat();
        let later = &self.entries()[self.entries().partition_point(|entry| entry.path < prefix)..];
        &later[..later.partition_point(|entry| entry.path.starts_with(&prefix))]
    }

    /// The tree in which each link is replaced by a copy of its target.
    pub fn with_followed_links(&self) -> Result<Self, InvalidManifest> {
        let mut entries = Vec::new();
        // The path in the new tree, the entry that belongs there, and the number of links that have led to it.
        let mut waiting: Vec<(Vec<u8>, &Entry, usize)> =
            self.entries().iter().map(|entry| (entry.path.clone(), entry, 0)).collect();
        while let Some((path, entry, depth)) = waiting.pop() {
            if !matches!(entry.kind, EntryKind::Link(_)) {
                entries.push(Entry { path, kind: entry.kind.clone() });
                continue;
            }
            let target = self.resolve(&entry.path).and_then(|found| self.get(&found.path));
            let Some(target) = target.filter(|_| depth < LINKS_MAX) else {
                return Err(InvalidManifest::Path(entry.path.clone()));
            };
            for inner in self.below(&target.path) {
                waiting.push(([&path, &inner.path[target.path.len()..]].concat(), inner, depth + 1));
            }
            entries.push(Entry { path, kind: target.kind.clone() });
            if entries.len() + waiting.len() > TREE_ENTRIES_MAX {
                return Err(InvalidManifest::TooLarge);
            }
        }
        Self::new(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::Content;

    /// `a/` is a folder, `a>b` a link, and `a=b` a file with that content.
    fn tree(entries: &str) -> Manifest {
        let entry = |text: &str| {
            let (path, kind) = match (text.split_once('>'), text.split_once('=')) {
                (Some((path, target)), _) => (path, EntryKind::Link(target.into())),
                (_, Some((path, bytes))) => {
                    (path, EntryKind::File { content: Content::of(bytes.as_bytes()), is_program: false })
                }
                (None, None) => (text.trim_end_matches('/'), EntryKind::Folder),
            };
            Entry { path: path.into(), kind }
        };
        Manifest::new(entries.split(' ').map(entry).collect()).unwrap()
    }

    #[test]
    fn a_followed_link_becomes_a_copy_of_its_target() {
        let linked = tree("f=1 now>v v/ v.old=2 v/g=3 v/up>../f x>now/g");
        let copied = tree("f=1 now/ now/g=3 now/up=1 v/ v.old=2 v/g=3 v/up=1 x=3");
        assert_eq!(linked.with_followed_links(), Ok(copied));
    }

    #[test]
    fn folders_that_lead_into_each_other_cannot_be_followed() {
        let result = tree("a/ a/x>../b b/ b/y>../a").with_followed_links();
        assert!(matches!(result, Err(InvalidManifest::Path(_))), "{result:?}");
    }
}
