//! Defines the result of hashing a file or a tree that is copied to nodes.

use std::collections::BTreeMap;
use std::io;

use muster_cloudinit::content::{Content, ContentHash, FILE_BYTES_MAX, TREE_ENTRIES_MAX};
use muster_cloudinit::{Copied, CopyForm};
use serde::{Deserialize, Serialize};

use super::{ContentSource, Oddity, Unreadable};

/// The most bytes in all files of a tree.
pub const TREE_BYTES_MAX: u64 = 16 << 30;
/// The most levels of folders in a tree.
pub const TREE_DEPTH_MAX: usize = 64;

/// What a document or a version names: a file, or the manifest of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Root {
    pub content: Content,
    pub is_tree: bool,
}

/// Versions store this type, so later releases must be able to read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    pub root: Root,
    /// Whether it is one file, and that is a script or a program.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_program: bool,
    /// By the hashes of its files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub oddities: BTreeMap<ContentHash, Oddity>,
}

/// Which files of at most `INLINE_BYTES_MAX` belong into the document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inline {
    All,
    Texts,
}

#[derive(Debug)]
pub struct Unscanned {
    /// The path below the scanned one, as messages show it. Empty for that one itself.
    pub path: String,
    pub fault: ScanFault,
}

/// Each message follows the name of the file or folder.
#[derive(Debug, thiserror::Error)]
pub enum ScanFault {
    #[error("cannot be read: {0}")]
    Unreadable(Unreadable),
    #[error("cannot be copied: {0}")]
    Unlisted(io::ErrorKind),
    #[error("is a link to a folder that contains it, so the links form a loop")]
    Loop,
    #[error("is larger than {} GiB", FILE_BYTES_MAX >> 30)]
    LargeFile,
    #[error("has more than {} GiB", TREE_BYTES_MAX >> 30)]
    LargeTree,
    #[error("has more than {TREE_ENTRIES_MAX} files, links and folders")]
    ManyEntries,
    #[error("has more than {TREE_DEPTH_MAX} levels of folders")]
    Deep,
}

impl Root {
    pub fn of(copy: &Copied) -> Self {
        Self { content: copy.content, is_tree: matches!(copy.form, CopyForm::Tree { .. }) }
    }

    /// Its own content, followed by those of the files of a tree. One may occur several times.
    pub fn contents(self, source: &dyn ContentSource) -> io::Result<Vec<Content>> {
        let mut contents = vec![self.content];
        if self.is_tree {
            contents.extend(source.manifest(self.content)?.contents());
        }
        Ok(contents)
    }
}
