//! Describes content that documents refer to by its hash: single files, and trees with their manifests.

mod hash;
mod links;
mod manifest;
mod sum;

pub use hash::{Content, ContentHash};
pub use links::Resolved;
pub use manifest::{Entry, EntryKind, InvalidManifest, Manifest};
pub use sum::FileSum;

/// The largest file that can be copied to nodes.
pub const FILE_BYTES_MAX: u64 = 2 << 30;
/// The most files, links and folders that a tree can have.
pub const TREE_ENTRIES_MAX: usize = 250_000;
/// A copied file up to this size is part of the document. Documents refer to larger ones by their hashes.
pub const INLINE_BYTES_MAX: u64 = 64 << 10;
