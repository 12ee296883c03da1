//! Turns the files and trees that are copied by hash into steps of the kind `copies`.
//!
//! Until the parts of a node are merged, a copy is the first entry of `write_files` in its part, and has no content. So its
//! path, mode and owner are rendered like those of any file.

mod links;
mod overlaps;
mod step;
mod texts;

use std::collections::HashMap;
use std::sync::Arc;

use muster_cloudinit::content::ContentHash;
use muster_cloudinit::plain_path;
use muster_doc::{Node, Tree};
use muster_recipe::CopySource;
use parking_lot::Mutex;

use super::reloads::child;

type Texts = Arc<[texts::Text]>;

/// The results that take a pass over a manifest. All nodes with the same path share them.
#[derive(Default)]
pub(crate) struct RenderedCopies {
    /// By the manifest and the path of the tree.
    texts: Mutex<HashMap<(ContentHash, String), Texts>>,
    /// By the step without its figures, and the watched paths.
    figures: Mutex<HashMap<(Tree, Vec<String>), step::Figures>>,
}

/// A copy on one node.
pub(super) struct Placed<'a> {
    pub(super) source: &'a CopySource,
    /// Absolute.
    pub(super) path: String,
    /// Its entry of `write_files`.
    pub(super) entry: Tree,
}

impl<'a> Placed<'a> {
    /// `None` if the path is no text, which the reader of documents reports.
    pub(super) fn of(source: &'a CopySource, part: &Tree) -> Option<Self> {
        let entry = part.get("write_files")?.as_seq()?.first()?;
        Some(Self { source, path: path_of(entry)?, entry: entry.clone() })
    }

    /// The path on the node of an entry of the tree.
    pub(super) fn absolute(&self, relative: &[u8]) -> Vec<u8> {
        [self.path.trim_end_matches('/').as_bytes(), b"/", relative].concat()
    }

    pub(super) fn setting(&self, key: &str) -> Option<&Tree> {
        self.entry.get(key).filter(|value| !value.is_null())
    }

    /// The mode of one of its files as a step of its own.
    fn mode_of(&self, is_program: bool) -> Option<Tree> {
        self.setting("permissions").cloned().or_else(|| is_program.then(|| Tree::text("0755", self.entry.span)))
    }
}

impl std::fmt::Debug for RenderedCopies {
    /// Leaves out the texts, which may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RenderedCopies").finish_non_exhaustive()
    }
}

fn path_of(file: &Tree) -> Option<String> {
    file.get("path")?.as_str().map(plain_path)
}

fn files_of(part: &mut Tree) -> Option<&mut Vec<Tree>> {
    if let Node::Seq(files) = &mut child(part, "write_files")?.node { Some(files) } else { None }
}
