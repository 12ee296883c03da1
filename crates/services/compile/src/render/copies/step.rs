//! Writes the step of a copy, with its figures for plans and the sums for its watchers.

use std::collections::BTreeSet;

use muster_cloudinit::content::{Entry, EntryKind, FileSum, Manifest};
use muster_cloudinit::{StepKind, read_step};
use muster_doc::{Diagnostic, Tree};
use muster_recipe::{CopySource, path_below};

use super::Placed;
use super::overlaps::text_of_path;
use crate::Compiled;
use crate::from_recipe::pieces::with_key;

const PROGRAM_MODE: u32 = 0o755;

/// Of the entries that a step writes.
#[derive(Clone, Default)]
pub(super) struct Figures {
    has_entries: bool,
    count: u64,
    bytes: u64,
    watched: Vec<(String, FileSum)>,
}

impl Compiled {
    /// `None` if the copy has nothing left. `watched` has all paths that steps of the node watch.
    pub(super) fn copy_step(
        &self,
        copy: &Placed<'_>,
        except: &BTreeSet<String>,
        watched: &BTreeSet<String>,
    ) -> Option<Tree> {
        let span = copy.entry.span;
        let content = copy.source.content();
        let is_tree = copy.source.manifest().is_some();
        let mut keys = vec![
            ("kind", Tree::text("copies", span)),
            ("name", Tree::text(copy.path.as_str(), span)),
            (if is_tree { "manifest" } else { "sha256" }, Tree::text(content.hash.to_string(), span)),
            ("size", Tree::plain(content.size.to_string(), span)),
        ];
        if matches!(copy.source, CopySource::Tree { follows_links: true, .. }) {
            keys.push(("follow_links", Tree::plain("true", span)));
        }
        for (key, from) in [("mode", "permissions"), ("owner", "owner"), ("defer", "defer")] {
            keys.extend(copy.setting(from).map(|value| (key, value.clone())));
        }
        let paths: Vec<Tree> = except.iter().map(|path| Tree::text(path.as_str(), span)).collect();
        keys.extend((!paths.is_empty()).then(|| ("except", Tree::seq(paths, span))));

        let concerns =
            |path: &&String| is_at_or_below(path, copy.path.as_bytes()) || is_at_or_below(&copy.path, path.as_bytes());
        let key = (Tree::map(keys, span), watched.iter().filter(concerns).cloned().collect::<Vec<_>>());
        let mut known = self.rendered_copies.figures.lock();
        let figures = known.entry(key.clone()).or_insert_with(|| Figures::of(copy, &key.0, except, &key.1)).clone();
        drop(known);
        figures.has_entries.then(|| figures.add_to(key.0, copy))
    }

    /// A step for each file, link and empty folder of a tree.
    pub(super) fn single_steps(
        &self,
        tree: &Placed<'_>,
        except: &BTreeSet<String>,
        watched: &BTreeSet<String>,
    ) -> Result<Vec<Tree>, Diagnostic> {
        let span = tree.entry.span;
        let mut steps = Vec::new();
        for entry in tree.source.manifest().into_iter().flat_map(leaves) {
            let path = text_of_path(tree, tree.absolute(&entry.path))?;
            if except.contains(&path) {
                continue;
            }
            let named = |kind: &str| {
                Tree::map([("kind", Tree::text(kind, span)), ("name", Tree::text(path.as_str(), span))], span)
            };
            steps.extend(match &entry.kind {
                EntryKind::Folder => Some(named("folders")),
                EntryKind::Link(target) => {
                    let target = Tree::text(text_of_path(tree, target.clone())?, span);
                    Some(with_key(named("links"), "link", Some(target)))
                }
                &EntryKind::File { content, is_program } => {
                    let mut keys = Vec::from_iter(tree.mode_of(is_program).map(|mode| ("permissions", mode)));
                    keys.extend(
                        ["owner", "defer"].into_iter().filter_map(|key| Some((key, tree.setting(key)?.clone()))),
                    );
                    let source = CopySource::File { content, is_program };
                    let file = Placed { source: &source, path: path.clone(), entry: Tree::map(keys, span) };
                    self.copy_step(&file, &BTreeSet::new(), watched)
                }
            });
        }
        Ok(steps)
    }
}

impl Figures {
    fn of(copy: &Placed<'_>, step: &Tree, except: &BTreeSet<String>, watched: &[String]) -> Self {
        let entries = entries_of(copy, except);
        let mut figures = Self { has_entries: !entries.is_empty(), ..Self::default() };
        for (_, kind) in &entries {
            if let EntryKind::File { content, .. } = kind {
                figures.count += 1;
                figures.bytes += content.size;
            }
        }
        if watched.is_empty() {
            return figures;
        }

        // The reader of the document reports a wrong mode or owner.
        let read = read_step(&figures.add_to(step.clone(), copy)).map(|step| step.kind);
        let (mode, owner) = if let Some(StepKind::Copy(read)) = read { (read.mode, read.owner) } else { (None, None) };
        let sum_of = |(path, kind): &(Vec<u8>, EntryKind)| match kind {
            EntryKind::Folder => FileSum::default(),
            EntryKind::Link(target) => FileSum::of_link(path, target),
            EntryKind::File { content, is_program } => {
                FileSum::of_file(path, content.hash, mode.or(is_program.then_some(PROGRAM_MODE)), owner.as_ref())
            }
        };
        for path in watched {
            let start = entries.partition_point(|(entry, _)| entry.as_slice() < path.as_bytes());
            let candidates = entries[start..].iter().take_while(|(entry, _)| entry.starts_with(path.as_bytes()));
            let sum = candidates.filter(|(entry, _)| is_at_or_below(path, entry)).map(sum_of).reduce(|a, b| a + b);
            figures.watched.extend(sum.map(|sum| (path.clone(), sum)));
        }
        figures
    }

    fn add_to(&self, mut step: Tree, copy: &Placed<'_>) -> Tree {
        let span = step.span;
        if copy.source.manifest().is_some() {
            step = with_key(step, "count", Some(Tree::plain(self.count.to_string(), span)));
            step = with_key(step, "bytes", Some(Tree::plain(self.bytes.to_string(), span)));
        }
        let sums = self.watched.iter().map(|(path, sum)| (path.as_str(), Tree::text(sum.to_string(), span)));
        with_key(step, "watched", (!self.watched.is_empty()).then(|| Tree::map(sums, span)))
    }
}

/// The files, links and empty folders that the step writes, sorted by their paths on the node.
fn entries_of(copy: &Placed<'_>, except: &BTreeSet<String>) -> Vec<(Vec<u8>, EntryKind)> {
    let Some(manifest) = copy.source.manifest() else {
        // One file has only the mode that its step names.
        let file = EntryKind::File { content: copy.source.content(), is_program: false };
        return vec![(copy.path.clone().into_bytes(), file)];
    };
    let entries = leaves(manifest).map(|entry| (copy.absolute(&entry.path), entry.kind.clone()));
    entries.filter(|(path, _)| !std::str::from_utf8(path).is_ok_and(|path| except.contains(path))).collect()
}

/// All entries but the folders that contain others.
fn leaves(manifest: &Manifest) -> impl Iterator<Item = &Entry> {
    manifest.entries().iter().filter(|entry| entry.kind != EntryKind::Folder || manifest.below(&entry.path).is_empty())
}

fn is_at_or_below(folder: &str, path: &[u8]) -> bool {
    folder.as_bytes() == path || path_below(folder, path).is_some()
}
