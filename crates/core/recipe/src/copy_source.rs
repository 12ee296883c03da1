//! Defines what an entry of `files` copies by hash: one file, or a tree.

use std::sync::Arc;

use muster_cloudinit::content::{Content, Entry, EntryKind, Manifest};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopySource {
    File {
        content: Content,
        is_program: bool,
    },
    Tree {
        /// Of the encoded manifest.
        content: Content,
        /// What nodes get. With `follows_links`, it differs from the encoded one.
        manifest: Arc<Manifest>,
        follows_links: bool,
    },
}

impl CopySource {
    pub fn content(&self) -> Content {
        match self {
            Self::File { content, .. } | Self::Tree { content, .. } => *content,
        }
    }

    /// `None` for one file.
    pub fn manifest(&self) -> Option<&Manifest> {
        match self {
            Self::File { .. } => None,
            Self::Tree { manifest, .. } => Some(manifest),
        }
    }

    /// The entry that is at `path` on a node, if this is a tree and is copied to `root`.
    pub fn entry_at(&self, root: &str, path: &[u8]) -> Option<&Entry> {
        self.manifest()?.get(path_below(root, path)?)
    }

    /// Whether that entry is a file or a link.
    pub fn writes(&self, root: &str, path: &[u8]) -> bool {
        self.entry_at(root, path).is_some_and(|entry| entry.kind != EntryKind::Folder)
    }
}

/// The rest of a path that lies below a folder.
pub fn path_below<'p>(folder: &str, path: &'p [u8]) -> Option<&'p [u8]> {
    path.strip_prefix(folder.trim_end_matches('/').as_bytes())?.strip_prefix(b"/")
}

/// Whether a file that begins with these bytes is a script or an ELF file.
pub fn is_program(start: &[u8]) -> bool {
    start.starts_with(b"#!") || start.starts_with(b"\x7fELF")
}
