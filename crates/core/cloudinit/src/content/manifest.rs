//! Lists the entries of a tree. Owners and nodes store manifests, so later versions must read this format.
//!
//! After a header, each entry consists of three fields that end with a NUL byte: a letter for its kind, its path, and
//! the target of a link, or the hash and size of a file.

use std::collections::BTreeSet;

use super::{Content, TREE_ENTRIES_MAX};

const HEADER: &[u8] = b"muster-tree-1\n";

/// The entries are sorted by their paths, and the folders above each entry are entries too. So no path leads through a
/// link, or out of the tree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Manifest {
    entries: Vec<Entry>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Relative to the tree, in any encoding, with `/` between its names.
    pub path: Vec<u8>,
    pub kind: EntryKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    Folder,
    /// With its target.
    Link(Vec<u8>),
    File {
        content: Content,
        /// Whether it begins like a script or an ELF file.
        is_program: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidManifest {
    #[error("the manifest of a tree is damaged, or has an unknown format")]
    Format,
    #[error("the manifest of a tree has the path `{}`, which is not allowed there", .0.escape_ascii())]
    Path(Vec<u8>),
    #[error("the manifest of a tree has more than {TREE_ENTRIES_MAX} entries")]
    TooLarge,
}

impl Manifest {
    pub fn new(mut entries: Vec<Entry>) -> Result<Self, InvalidManifest> {
        if entries.len() > TREE_ENTRIES_MAX {
            return Err(InvalidManifest::TooLarge);
        }
        entries.sort_unstable_by(|one, other| one.path.cmp(&other.path));

        let mut folders: BTreeSet<&[u8]> = BTreeSet::new();
        let mut previous: &[u8] = &[];
        for Entry { path, kind } in &entries {
            let mut parts = path.rsplitn(2, |byte| *byte == b'/');
            let is_name = parts.next().is_some_and(|name| !matches!(name, b"" | b"." | b"..") && !name.contains(&0));
            let has_folder = parts.next().is_none_or(|folder| folders.contains(folder));
            let has_target = !matches!(kind, EntryKind::Link(target) if target.is_empty() || target.contains(&0));
            if !is_name || !has_folder || !has_target || path == previous {
                return Err(InvalidManifest::Path(path.clone()));
            }
            folders.extend((*kind == EntryKind::Folder).then_some(path.as_slice()));
            previous = path;
        }
        Ok(Self { entries })
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn get(&self, path: &[u8]) -> Option<&Entry> {
        let at = self.entries.binary_search_by(|entry| entry.path.as_slice().cmp(path)).ok()?;
        Some(&self.entries[at])
    }

    /// The contents of its files. One may occur several times.
    pub fn contents(&self) -> impl Iterator<Item = Content> {
        self.entries.iter().filter_map(|entry| match entry.kind {
            EntryKind::File { content, .. } => Some(content),
            EntryKind::Folder | EntryKind::Link(_) => None,
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = HEADER.to_vec();
        for Entry { path, kind } in &self.entries {
            let (letter, value) = match kind {
                EntryKind::Folder => (b"d", Vec::new()),
                EntryKind::Link(target) => (b"l", target.clone()),
                EntryKind::File { content: Content { hash, size }, is_program } => {
                    (if *is_program { b"x" } else { b"f" }, format!("{hash} {size}").into_bytes())
                }
            };
            for field in [letter, path.as_slice(), &value] {
                bytes.extend_from_slice(field);
                bytes.push(0);
            }
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidManifest> {
        let body = bytes.strip_prefix(HEADER).ok_or(InvalidManifest::Format)?;
        let mut fields = body.split_inclusive(|byte| *byte == 0).map(|field| field.strip_suffix(&[0])).peekable();
        let mut entries = Vec::new();
        while fields.peek().is_some() && entries.len() <= TREE_ENTRIES_MAX {
            let mut next = || fields.next().flatten().ok_or(InvalidManifest::Format);
            let (letter, path, value) = (next()?, next()?, next()?);
            let kind = decode_kind(letter, value).ok_or(InvalidManifest::Format)?;
            entries.push(Entry { path: path.to_vec(), kind });
        }
        Self::new(entries)
    }
}

fn decode_kind(letter: &[u8], value: &[u8]) -> Option<EntryKind> {
    Some(match letter {
        b"d" => EntryKind::Folder,
        b"l" => EntryKind::Link(value.to_vec()),
        b"f" | b"x" => {
            let (hash, size) = std::str::from_utf8(value).ok()?.split_once(' ')?;
            let content = Content { hash: hash.parse().ok()?, size: size.parse().ok()? };
            EntryKind::File { content, is_program: letter == b"x" }
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(path: &[u8], kind: EntryKind) -> Entry {
        Entry { path: path.to_vec(), kind }
    }

    fn file() -> EntryKind {
        EntryKind::File { content: Content::of(b""), is_program: true }
    }

    #[test]
    fn the_format_keeps_folders_links_and_any_name() {
        let entries = [(&b"d/caf\xe9\n"[..], file()), (b"d", EntryKind::Folder), (b"l", EntryKind::Link(b"d".into()))];
        let manifest = Manifest::new(entries.map(|(path, kind)| entry(path, kind)).into()).unwrap();
        let stored = b"muster-tree-1\nd\0d\0\0x\0d/caf\xe9\n\0\
                       e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855 0\0l\0l\0d\0";
        assert_eq!(manifest.encode(), stored);
        assert_eq!(Manifest::decode(stored), Ok(manifest));
        assert_eq!(Manifest::decode(&stored[..stored.len() - 1]), Err(InvalidManifest::Format));
    }

    #[test]
    fn no_path_leads_out_of_the_tree_or_through_a_link() {
        for path in ["", "/etc", "..", "d/..", "d/../x", "d//x", "d/", "l/x", "missing/x", "l"] {
            let link = entry(b"l", EntryKind::Link(b"/etc".into()));
            let entries = vec![entry(b"d", EntryKind::Folder), link, entry(path.as_bytes(), file())];
            assert_eq!(Manifest::new(entries), Err(InvalidManifest::Path(path.into())));
        }
    }
}
