//! Puts those files of a copy into the document whose text Muster needs, such as units and sudo rules.

use std::sync::Arc;

use muster_cloudinit::content::{Content, EntryKind, INLINE_BYTES_MAX, Manifest};
use muster_cloudinit::{gives_access, is_read_by_muster, may_be_configuration};
use muster_doc::template::check_rendered_bytes;
use muster_doc::{Diagnostic, Tree, codes};
use muster_recipe::CopySource;

use super::{Placed, files_of};
use crate::Compiled;
use crate::files::{READ_BYTES_MAX, SMALL_TREE_BYTES, SMALL_TREE_ENTRIES};
use crate::from_recipe::pieces::VERBATIM;
use crate::group::Part;
use crate::load::Verbatim;

/// A file of a copy that becomes an entry of `write_files`.
pub(super) struct Text {
    path: String,
    content: Verbatim,
    is_program: bool,
}

impl Compiled {
    /// Adds these files behind the entry of the copy, where they take precedence over it.
    pub(in crate::render) fn add_texts_of_copy(&self, part: &Part, tree: &mut Tree) -> Result<(), Diagnostic> {
        let Some(copy) = part.copy.as_ref().and_then(|source| Placed::of(source, tree)) else { return Ok(()) };
        let key = (copy.source.content().hash, copy.path.clone());
        let known = self.rendered_copies.texts.lock().get(&key).cloned();
        let texts = match known {
            Some(texts) => texts,
            None => {
                let texts: Arc<[Text]> = self.needed_texts(&copy)?.into();
                self.rendered_copies.texts.lock().insert(key, Arc::clone(&texts));
                texts
            }
        };
        if let Some(files) = files_of(tree) {
            files.extend(texts.iter().map(|text| text.entry(&copy)));
        }
        Ok(())
    }

    /// The entry for one file of a copy that another step changes or contradicts.
    pub(super) fn as_text(&self, copy: &Placed<'_>, path: &str) -> Result<Tree, Diagnostic> {
        Ok(self.text_at(copy, path)?.entry(copy))
    }

    fn needed_texts(&self, copy: &Placed<'_>) -> Result<Vec<Text>, Diagnostic> {
        let is_small = copy.source.manifest().is_none_or(is_small);
        let is_needed = |path: &str, size: u64| {
            let is_read = || is_read_by_muster(path) || is_small && may_be_configuration(path);
            gives_access(path) || size <= INLINE_BYTES_MAX && is_read()
        };
        let Some(manifest) = copy.source.manifest() else {
            let is_needed = is_needed(&copy.path, copy.source.content().size);
            return is_needed.then(|| self.text_at(copy, &copy.path)).into_iter().collect();
        };

        let mut texts = Vec::new();
        let mut bytes = 0;
        for entry in manifest.entries() {
            let size = match entry.kind {
                EntryKind::Folder => continue,
                // Other links stay links.
                EntryKind::Link(_) => u64::MAX,
                EntryKind::File { content, .. } => content.size,
            };
            match String::from_utf8(copy.absolute(&entry.path)) {
                Ok(path) if is_needed(&path, size) => {
                    let text = self.text_at(copy, &path)?;
                    bytes += text.content.content.as_str().map_or(0, str::len);
                    check_rendered_bytes(bytes, copy.entry.span)?;
                    texts.push(text);
                }
                Err(name) if gives_access(&String::from_utf8_lossy(name.as_bytes())) => {
                    return Err(refusal(copy, &name.as_bytes().escape_ascii().to_string(), "its name is not UTF-8"));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(texts)
    }

    fn text_at(&self, copy: &Placed<'_>, path: &str) -> Result<Text, Diagnostic> {
        let (content, is_program) =
            copy.file_at(path).ok_or_else(|| refusal(copy, path, "it is a link to a folder"))?;
        if content.size > READ_BYTES_MAX {
            return Err(refusal(copy, path, &format!("it is larger than {} MiB", READ_BYTES_MAX >> 20)));
        }
        let bytes = self.folders.files().bytes(content).map_err(|error| {
            Diagnostic::error(
                codes::FILE_MISSING,
                format!("the source of `{path}` cannot be read: {error}"),
                "run the command again",
            )
            .at(copy.entry.span, "this entry")
        })?;
        Ok(Text { path: path.to_owned(), content: Verbatim::of(bytes, copy.entry.span), is_program })
    }
}

impl Placed<'_> {
    /// The content that the copy gives a path of the node, and whether its entry must mark it as a program.
    pub(super) fn file_at(&self, path: &str) -> Option<(Content, bool)> {
        match self.source {
            // The entry of one file has its mode already.
            CopySource::File { content, .. } => (path == self.path).then_some((*content, false)),
            CopySource::Tree { manifest, .. } => {
                file_at(manifest, &self.source.entry_at(&self.path, path.as_bytes())?.path)
            }
        }
    }
}

impl Text {
    /// The keys have the order of `pieces::of_file`, on which the hash of the document depends.
    fn entry(&self, copy: &Placed<'_>) -> Tree {
        let span = copy.entry.span;
        let content = Tree { node: self.content.content.node.clone(), span };
        let mut keys = vec![("path", Tree::text(self.path.as_str(), span)), ("content", content)];
        keys.extend(self.content.base64.then(|| ("encoding", Tree::text("b64", span))));
        keys.extend(copy.mode_of(self.is_program).map(|mode| ("permissions", mode)));
        for key in ["owner", VERBATIM, "defer"] {
            keys.extend(copy.entry.get(key).map(|value| (key, value.clone())));
        }
        Tree::map(keys, span)
    }
}

fn is_small(tree: &Manifest) -> bool {
    let sizes = tree.contents().map(|content| content.size).filter(|size| *size <= INLINE_BYTES_MAX);
    tree.entries().len() <= SMALL_TREE_ENTRIES && sizes.sum::<u64>() <= SMALL_TREE_BYTES
}

fn refusal(copy: &Placed<'_>, path: &str, reason: &str) -> Diagnostic {
    let message = format!("Muster needs the text of `{path}`, but {reason}");
    let hint = "a file that gives access, or that another entry changes, must be a small file with an ordinary name";
    Diagnostic::error(codes::FILE_PATH, message, hint).at(copy.entry.span, "this entry")
}

/// The content of the file to which a path of the tree leads, and whether it is a program.
fn file_at(manifest: &Manifest, path: &[u8]) -> Option<(Content, bool)> {
    match manifest.get(&manifest.resolve(path)?.path)?.kind {
        EntryKind::File { content, is_program } => Some((content, is_program)),
        EntryKind::Folder | EntryKind::Link(_) => None,
    }
}
