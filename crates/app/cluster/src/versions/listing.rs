//! Lists all files of a version by name and hash, also those in its trees, so that versions can be compared.

use std::collections::BTreeMap;
use std::io;

use muster_cloudinit::content::{Content, EntryKind};
use muster_engine::compile::files::{ContentSource, Root};
use sha2::{Digest as _, Sha256};

use super::bundle::NamedFiles;

/// By names that are the same in every checkout. Whether a version has a file whole or by its hash makes no difference.
#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) contents: BTreeMap<String, Content>,
    /// The bytes of those that are at hand.
    pub(crate) whole: NamedFiles,
}

impl Listing {
    pub(super) fn of(whole: NamedFiles) -> Self {
        Self { contents: whole.iter().map(|(name, bytes)| (name.clone(), Content::of(bytes))).collect(), whole }
    }

    /// A link is listed like a file with its target, and an empty folder like an empty file whose name ends with `/`.
    pub(super) fn add(&mut self, name: &str, root: Root, source: &dyn ContentSource) -> io::Result<()> {
        if !root.is_tree {
            self.contents.insert(name.to_owned(), root.content);
            return Ok(());
        }
        let folder = if name.is_empty() { String::new() } else { format!("{}/", name.trim_end_matches('/')) };
        let manifest = source.manifest(root.content)?;
        let entries = manifest.entries();
        for entry in entries {
            let name = match std::str::from_utf8(&entry.path) {
                Ok(path) => format!("{folder}{path}"),
                Err(_) => format!("{folder}{}", entry.path.escape_ascii()),
            };
            match &entry.kind {
                EntryKind::File { content, .. } => {
                    self.contents.insert(name, *content);
                }
                EntryKind::Link(target) => {
                    self.add_whole(format!("{name} (link)"), [target.as_slice(), b"\n"].concat());
                }
                EntryKind::Folder => {
                    let prefix = [entry.path.as_slice(), b"/"].concat();
                    let next = entries.get(entries.partition_point(|other| other.path < prefix));
                    if next.is_none_or(|next| !next.path.starts_with(&prefix)) {
                        self.add_whole(format!("{name}/"), Vec::new());
                    }
                }
            }
        }
        Ok(())
    }

    /// A hash of the content, which does not depend on the place of the checkout.
    pub(crate) fn digest(&self) -> String {
        let mut hash = Sha256::new();
        for (name, content) in &self.contents {
            hash.update(Sha256::digest(name));
            hash.update(content.hash.0);
        }
        hex::encode(hash.finalize())
    }

    /// `None` if it has no such file.
    pub(crate) fn bytes(&self, name: &str, source: &dyn ContentSource) -> Option<io::Result<Vec<u8>>> {
        let content = self.contents.get(name)?;
        Some(self.whole.get(name).map_or_else(|| source.bytes(*content), |bytes| Ok(bytes.clone())))
    }

    fn add_whole(&mut self, name: String, bytes: Vec<u8>) {
        self.contents.insert(name.clone(), Content::of(&bytes));
        self.whole.insert(name, bytes);
    }
}
