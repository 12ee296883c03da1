//! Merges a cluster file with its included files, which it overrides, and with the selected profiles, which override it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Node, SourceId, SourceMap, Span, Tree, codes, suggest};

use crate::Source;
use crate::files::Files;

/// Maximum depth of nested includes, and maximum number of included files.
const DEPTH_MAX: usize = 8;
const FILES_MAX: usize = 64;

const INCLUDE: &str = "include";
const PROFILES: &str = "profiles";
const KEEP: &str = "keep";

/// The folder of each file, to which paths in that file are relative.
#[derive(Debug, Clone)]
pub(crate) struct Folders {
    files: Arc<dyn Files>,
    main: PathBuf,
    included: BTreeMap<SourceId, PathBuf>,
}

impl Folders {
    pub(crate) fn new(files: &Arc<dyn Files>, main: PathBuf) -> Self {
        Self { files: Arc::clone(files), main, included: BTreeMap::new() }
    }

    pub(crate) fn files(&self) -> &dyn Files {
        &*self.files
    }

    pub(crate) fn shared_files(&self) -> Arc<dyn Files> {
        Arc::clone(&self.files)
    }

    pub(crate) fn main(&self) -> &Path {
        &self.main
    }

    pub(crate) fn included(&self) -> impl Iterator<Item = &Path> {
        self.included.values().map(PathBuf::as_path)
    }

    /// The folder of the file that contains a position.
    pub(crate) fn of(&self, place: Span) -> &Path {
        self.included.get(&place.source).unwrap_or(&self.main)
    }
}

struct Layers<'a> {
    sources: &'a mut SourceMap,
    out: &'a mut Vec<Diagnostic>,
    folders: Folders,
    /// The chain of including files.
    way: Vec<PathBuf>,
    count: usize,
}

/// Merges a file with the files that it includes.
pub(crate) fn with_includes(
    tree: Tree,
    source: &Source,
    files: &Arc<dyn Files>,
    sources: &mut SourceMap,
    out: &mut Vec<Diagnostic>,
) -> (Tree, Folders) {
    let folders = Folders::new(files, source.folder.clone());
    let own = Path::new(&source.path).file_name().map(|name| source.folder.join(name));
    let way = own.and_then(|own| files.real_path(&own).ok()).into_iter().collect();
    let mut layers = Layers { sources, out, folders, way, count: 0 };
    let shown = Path::new(&source.path).parent().unwrap_or(Path::new("")).to_owned();
    let tree = layers.included(tree, &source.folder, &shown);
    (tree, layers.folders)
}

impl Layers<'_> {
    /// `folder` is the folder of the file, `shown` the same as messages name it.
    fn included(&mut self, mut tree: Tree, folder: &Path, shown: &Path) -> Tree {
        let Some(list) = take(&mut tree, INCLUDE) else { return tree };
        let mut found = Findings::default();
        let mut base: Option<Tree> = None;
        let items = if list.is_null() { Vec::new() } else { Field::new(INCLUDE, &list).items(true, &mut found) };
        for item in items {
            const HINT: &str = "write a path relative to this file, as in `include: common.yaml`";
            let Some(path) = item.scalar("the path of a file", HINT, &mut found) else { continue };
            let Some(layer) = self.file(&folder.join(&path.text), &shown.join(&path.text), item.tree.span) else {
                continue;
            };
            base = Some(base.map_or_else(|| layer.clone(), |base| base.merged(&layer)));
        }
        self.out.append(&mut found.diagnostics);
        base.map_or_else(|| tree.clone(), |base| base.merged(&tree))
    }

    fn file(&mut self, path: &Path, shown: &Path, place: Span) -> Option<Tree> {
        let name = shown.display().to_string();
        let refused = |message: String, hint: &str| {
            Diagnostic::error(codes::FILE_INCLUDED, message, hint).at(place, "included here")
        };
        let files = self.folders.files();
        let read = files.real_path(path).map_err(|_| "there is no such file".to_owned());
        let read = read.and_then(|whole| Ok((whole, files.read(path).map_err(|reason| reason.to_string())?)));
        let (whole, text) = match read {
            Ok(read) => read,
            Err(reason) => {
                let hint = "write a path relative to the folder of the including file";
                self.out.push(refused(format!("`{name}` cannot be included: {reason}"), hint));
                return None;
            }
        };
        if self.way.contains(&whole) {
            self.out.push(refused(format!("`{name}` includes itself"), "remove one of the two includes"));
            return None;
        }
        if self.way.len() > DEPTH_MAX || self.count >= FILES_MAX {
            let message = format!("more than {DEPTH_MAX} files include each other, or {FILES_MAX} in all");
            self.out.push(refused(message, "merge some of the files"));
            return None;
        }
        self.count += 1;
        let (tree, mut found) = muster_doc::parse_bytes(self.sources, &name, &text);
        self.out.append(&mut found);
        let tree = tree?;
        if tree.as_map().is_none() {
            let message = format!("`{name}` contains {} instead of keys of a cluster file", tree.kind());
            self.out.push(refused(message, "write `key: value` lines, as in a cluster file"));
            return None;
        }
        let folder = whole.parent().unwrap_or(Path::new("/")).to_owned();
        self.folders.included.insert(tree.span.source, folder.clone());
        self.way.push(whole);
        let tree = self.included(tree, &folder, shown.parent().unwrap_or(Path::new("")));
        self.way.pop();
        Some(tree)
    }
}

fn take(tree: &mut Tree, key: &str) -> Option<Tree> {
    let Node::Map(entries) = &mut tree.node else { return None };
    let at = entries.iter().position(|(known, _)| known.text == key)?;
    Some(entries.remove(at).1)
}

/// The names of the profiles with `keep: true`.
pub(crate) fn kept_profiles(tree: &Tree, out: &mut Vec<Diagnostic>) -> Vec<String> {
    let mut found = Findings::default();
    let profiles = tree.get(PROFILES).and_then(Tree::as_map).unwrap_or_default();
    let mut keep_of = |profile| MapReader::new(profile, "a profile", &mut found)?.optional(KEEP, &mut found);
    let mut names = Vec::new();
    for (name, profile) in profiles.iter().filter(|(_, profile)| profile.get(KEEP).is_some()) {
        if keep_of(profile) == Some(true) {
            names.push(name.text.clone());
        }
    }
    out.append(&mut found.diagnostics);
    names
}

/// Merges the selected profiles into the file, in the order of their selection.
pub(crate) fn with_profiles(mut tree: Tree, chosen: &[String], out: &mut Vec<Diagnostic>) -> Tree {
    let profiles = take(&mut tree, PROFILES);
    let entries = match profiles.as_ref().map(|profiles| (&profiles.node, profiles)) {
        Some((Node::Map(entries), _)) => entries.as_slice(),
        None | Some((Node::Null, _)) => &[],
        Some((_, wrong)) => {
            let mut found = Findings::default();
            let hint = "write each under its name, as in `profiles: { small: { groups: { web: { count: 1 } } } }`";
            Field::new(PROFILES, wrong).wrong("a mapping", hint, &mut found);
            out.append(&mut found.diagnostics);
            &[]
        }
    };
    for (key, profile) in entries.iter().filter(|(_, profile)| profile.as_map().is_none()) {
        let message = format!("the profile `{}` must be a mapping, but it is {}", key.text, profile.kind());
        let hint = "write what it changes as in the file itself, such as `groups: { web: { count: 1 } }`";
        out.push(Diagnostic::error(codes::READ_TYPE, message, hint).at(key.span, "this profile"));
    }
    for name in chosen {
        match entries.iter().find(|(key, _)| key.text == *name) {
            Some((_, profile)) if profile.as_map().is_some() => {
                let mut settings = profile.clone();
                take(&mut settings, KEEP);
                tree = tree.merged(&settings);
            }
            Some(_) => {}
            None => {
                let names: Vec<&str> = entries.iter().map(|(key, _)| key.text.as_str()).collect();
                out.push(unknown_profile(name, &names));
            }
        }
    }
    tree
}

pub(crate) fn unknown_profile(name: &str, known: &[&str]) -> Diagnostic {
    let message = format!("the file has no profile `{name}`");
    Diagnostic::error(codes::PROFILE_UNKNOWN, message, suggest::hint(name, known, "profile"))
}
