//! Decides which step writes a path that a copy shares with other entries: the later one, as between any two files.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::content::{EntryKind, Manifest};
use muster_cloudinit::{Pip, plain_path};
use muster_doc::{Diagnostic, Key, Node, Tree, codes};
use muster_recipe::path_below;

use super::{Placed, files_of, links, path_of};
use crate::Compiled;
use crate::files::READ_BYTES_MAX;
use crate::from_recipe::pieces::PieceSource;
use crate::group::Part;
use crate::merge::{adds_to_file, kind_of};

/// The paths that the steps of a node name, apart from whole files.
#[derive(Default)]
struct Named {
    /// The group has declared something else there, such as a link or `absent`.
    taken: BTreeSet<String>,
    /// A step changes the file, or contradicts it. Only a file in the document can be combined or compared with that.
    changed: BTreeSet<String>,
    watched: BTreeSet<String>,
}

/// What the entries behind the one at hand write.
#[derive(Default)]
struct Later<'a> {
    files: BTreeSet<String>,
    /// Those of them that are copies.
    copied: BTreeSet<String>,
    /// Each with the paths that it leaves alone.
    trees: Vec<(Placed<'a>, BTreeSet<String>)>,
}

impl Compiled {
    /// Replaces the entries of copies by their steps, and removes the files that later copies replace.
    pub(in crate::render) fn place_copies(&self, parts: &mut [(&Part, Tree)], out: &mut Vec<Diagnostic>) {
        if parts.iter().all(|(part, _)| part.copy.is_none()) {
            return;
        }
        links::watch_targets(parts);
        let mut named = Named::of(parts);
        let declared = named.with_files_of(parts);
        let largest = largest_trees(parts);
        let mut later = Later::default();
        for (position, (part, tree)) in parts.iter_mut().enumerate().rev() {
            let part: &Part = part;
            let copy = part.copy.as_ref().and_then(|source| Placed::of(source, tree));
            let Some(files) = files_of(tree) else { continue };
            if let Some(copy) = &copy {
                files.remove(0);
                if copy.source.manifest().is_some() {
                    files.retain(|file| path_of(file).is_none_or(|path| !named.taken.contains(&path)));
                }
            }

            files.retain(|file| path_of(file).is_none_or(|path| !later.copies(&path)));
            for file in files.iter() {
                let paths = if adds_to_file(file) { &mut named.changed } else { &mut later.files };
                paths.extend(path_of(file));
            }

            let Some(copy) = copy else { continue };
            out.extend(links::entry_behind_link(&copy, &declared));
            // A path names one step, so other trees at the same path get a step for each of their entries.
            let is_whole = largest.get(&copy.path).is_none_or(|(_, at)| *at == position);
            let steps = if copy.source.manifest().is_some() {
                self.place_tree(copy, is_whole, (&named, &mut later), files)
            } else {
                self.place_file(&copy, (&named, &mut later), files)
            };
            match steps {
                Ok(steps) => add_steps(tree, steps),
                Err(found) => out.push(found),
            }
        }
    }

    fn place_file(
        &self,
        copy: &Placed<'_>,
        (named, later): (&Named, &mut Later<'_>),
        files: &mut Vec<Tree>,
    ) -> Result<Vec<Tree>, Diagnostic> {
        if later.copies(&copy.path) || !later.files.insert(copy.path.clone()) {
            return Ok(Vec::new());
        }
        if named.changed.contains(&copy.path) {
            files.push(self.as_text(copy, &copy.path)?);
            return Ok(Vec::new());
        }
        later.copied.insert(copy.path.clone());
        Ok(Vec::from_iter(self.copy_step(copy, &BTreeSet::new(), &named.watched)))
    }

    fn place_tree<'a>(
        &self,
        copy: Placed<'a>,
        is_whole: bool,
        (named, later): (&Named, &mut Later<'a>),
        files: &mut Vec<Tree>,
    ) -> Result<Vec<Tree>, Diagnostic> {
        let mut except: BTreeSet<String> =
            written_by(&copy, &later.files).chain(written_by(&copy, &named.taken)).cloned().collect();
        for (other, _) in &later.trees {
            except.extend(shared_paths(&copy, other)?);
        }
        for path in written_by(&copy, &named.changed) {
            if except.insert(path.clone()) {
                files.push(self.as_text(&copy, path)?);
                later.files.insert(path.clone());
            }
        }

        let steps = if is_whole {
            Vec::from_iter(self.copy_step(&copy, &except, &named.watched))
        } else {
            self.single_steps(&copy, &except, &named.watched)?
        };
        later.trees.push((copy, except));
        Ok(steps)
    }
}

impl Named {
    fn of(parts: &[(&Part, Tree)]) -> Self {
        let mut named = Self::default();
        for (part, tree) in parts {
            let list = |key| tree.get("muster").and_then(|own| own.get(key)?.as_seq()).unwrap_or_default();
            let is_of_group = part.source == PieceSource::Group;
            let absent = list("absent").iter().filter_map(Tree::as_str).map(plain_path);
            let paths = if is_of_group { &mut named.taken } else { &mut named.changed };
            paths.extend(absent);

            for step in list("reload") {
                let watched = step.get("files").and_then(Tree::as_seq).unwrap_or_default();
                named.watched.extend(watched.iter().filter_map(Tree::as_str).map(plain_path));

                let name = step.get("name").and_then(Tree::as_str).filter(|name| name.starts_with('/'));
                let takes_path = is_of_group && !matches!(kind_of(step), Some("lines" | "attributes"));
                let paths = if takes_path { &mut named.taken } else { &mut named.changed };
                paths.extend(name.map(plain_path));

                if kind_of(step) == Some("pip") && step.get("watches").is_some() {
                    named.add_requirements(step, parts);
                }
            }
        }
        named
    }

    /// All paths at which an entry declares something.
    fn with_files_of(&self, parts: &[(&Part, Tree)]) -> BTreeSet<String> {
        let files = parts.iter().filter_map(|(_, tree)| tree.get("write_files")?.as_seq()).flatten();
        files.filter_map(path_of).chain(self.taken.union(&self.changed).cloned()).collect()
    }

    /// A `pip` step is repeated when a file changes that it names. Such a file stays in the document if it can, since the
    /// hash of the step depends on the file's form.
    fn add_requirements(&mut self, step: &Tree, parts: &[(&Part, Tree)]) {
        let Some(requirements) = step.get("requirements") else { return };
        let lines = requirements.as_seq().unwrap_or(std::slice::from_ref(requirements));
        for word in lines.iter().filter_map(Tree::as_str).flat_map(Pip::words).filter(|word| word.starts_with('/')) {
            let mut copies = parts.iter().rev().filter_map(|(part, tree)| Placed::of(part.copy.as_ref()?, tree));
            if let Some((content, _)) = copies.find_map(|copy| copy.file_at(word)) {
                let paths = if content.size <= READ_BYTES_MAX { &mut self.changed } else { &mut self.watched };
                paths.insert(word.to_owned());
            }
        }
    }
}

impl Later<'_> {
    /// Whether a step of the kind `copies` writes this path.
    fn copies(&self, path: &str) -> bool {
        let has_path = |(tree, except): &(Placed<'_>, BTreeSet<String>)| {
            tree.source.writes(&tree.path, path.as_bytes()) && !except.contains(path)
        };
        self.copied.contains(path) || self.trees.iter().any(has_path)
    }
}

/// For each path of trees, the number of entries and the position of the largest one.
fn largest_trees(parts: &[(&Part, Tree)]) -> BTreeMap<String, (usize, usize)> {
    let mut largest = BTreeMap::new();
    for (position, (part, tree)) in parts.iter().enumerate() {
        let Some(copy) = part.copy.as_ref().and_then(|source| Placed::of(source, tree)) else { continue };
        let Some(manifest) = copy.source.manifest() else { continue };
        let known: &mut (usize, usize) = largest.entry(copy.path).or_default();
        *known = (manifest.entries().len(), position).max(*known);
    }
    largest
}

/// Those of the paths at which the tree has a file or a link.
fn written_by<'p>(tree: &'p Placed<'_>, paths: &'p BTreeSet<String>) -> impl Iterator<Item = &'p String> {
    let candidates = paths.range(tree.path.clone()..).take_while(|path| path.starts_with(&tree.path));
    candidates.filter(|path| tree.source.writes(&tree.path, path.as_bytes()))
}

/// The paths at which both trees have a file or a link.
fn shared_paths(one: &Placed<'_>, other: &Placed<'_>) -> Result<Vec<String>, Diagnostic> {
    let holds = |outer: &Placed<'_>, inner: &Placed<'_>| path_below(&outer.path, inner.path.as_bytes()).is_some();
    if one.path != other.path && !holds(one, other) && !holds(other, one) {
        return Ok(Vec::new());
    }
    let (small, large) =
        if one.source.content().size <= other.source.content().size { (one, other) } else { (other, one) };
    let entries = small.source.manifest().into_iter().flat_map(Manifest::entries);
    let paths = entries.filter(|entry| entry.kind != EntryKind::Folder).map(|entry| small.absolute(&entry.path));
    let shared = paths.filter(|path| large.source.writes(&large.path, path));
    shared.map(|path| text_of_path(one, path)).collect()
}

/// For a path of a tree that the document has to name.
pub(super) fn text_of_path(tree: &Placed<'_>, path: Vec<u8>) -> Result<String, Diagnostic> {
    String::from_utf8(path).map_err(|error| {
        let message = format!("two trees overlap, and the name `{}` is not UTF-8", error.as_bytes().escape_ascii());
        Diagnostic::error(codes::FILE_PATH, message, "rename the file, or join the two folders")
            .at(tree.entry.span, "this tree")
    })
}

/// Until the parts are merged, typed steps are among the reloads.
fn add_steps(part: &mut Tree, steps: Vec<Tree>) {
    let span = part.span;
    if let Node::Map(entries) = &mut part.node
        && !steps.is_empty()
    {
        let key = Key { text: "muster".to_owned(), span };
        entries.push((key, Tree::map([("reload", Tree::seq(steps, span))], span)));
    }
}
