//! Shows what a copy changes on a node: each file with its lines, or one entry for a tree with many changes.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use muster_api::FoundFile;
use muster_cloudinit::content::EntryKind;
use muster_cloudinit::{Copied, FileStep};

use super::file_diff::{Difference, File, compare, written};
use crate::Redactor;
use crate::content::Contents;

/// If more paths of a tree differ, only the node's summary of them is shown.
const PATHS_SHOWN_MAX: usize = 40;

pub(super) struct CopyDiff<'a> {
    /// What the node has found. A file that is small enough to be compared comes with its next content.
    entries: Vec<(&'a muster_api::Difference, Option<FileStep>)>,
}

impl<'a> CopyDiff<'a> {
    /// The node's first difference for a tree is its summary.
    pub(super) fn new(contents: &Contents, copy: &Copied, found: &'a [muster_api::Difference]) -> Self {
        let is_folded = found.iter().filter(|it| it.path != copy.path).count() > PATHS_SHOWN_MAX;
        let entries = if is_folded {
            found.iter().take(1).map(|summary| (summary, None)).collect()
        } else {
            found.iter().map(|difference| (difference, next_file(contents, copy, &difference.path))).collect()
        };
        Self { entries }
    }

    /// The files whose present content is needed.
    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        let compared = self.entries.iter().filter(|(found, next)| next.is_some() && found.lacks.is_none());
        compared.map(|(found, _)| found.path.as_str())
    }

    pub(super) fn differences(
        &self,
        present: &BTreeMap<String, File>,
        is_existing_host: bool,
        redactor: &Redactor,
    ) -> Vec<(String, Difference)> {
        let mut differences = Vec::new();
        for (found, next) in &self.entries {
            let old = present.get(&found.path);
            let new = next.as_ref().map(|file| written(old.cloned(), file, None, is_existing_host));
            let by_lines = new.and_then(|new| compare(&found.path, old, &new, redactor));
            let in_words = || Difference { summary: redactor.cleaned(&found.text), diff: String::new() };
            differences.push((found.path.clone(), by_lines.unwrap_or_else(in_words)));
        }
        differences
    }
}

/// `None` for a folder, a link, a large file, and one whose content cannot be read. The node's words stand for these.
fn next_file(contents: &Contents, copy: &Copied, path: &str) -> Option<FileStep> {
    let relative = Path::new(path).strip_prefix(&copy.path).ok()?;
    let (content, is_program) = if copy.is_tree() {
        let manifest = contents.manifest(copy.content).ok()?;
        let mut listed = relative.as_os_str().as_bytes().to_vec();
        if copy.follows_links {
            listed = manifest.resolve(&listed)?.path;
        }
        let EntryKind::File { content, is_program } = manifest.get(&listed)?.kind else {
            return None;
        };
        (content, is_program)
    } else {
        (copy.content, false)
    };
    if content.size > FoundFile::BYTES_MAX as u64 {
        return None;
    }

    let file = FileStep::plain(path.to_owned(), contents.bytes(content).ok()?);
    Some(FileStep { mode: copy.mode_of(is_program), owner: copy.owner.clone(), ..file })
}
