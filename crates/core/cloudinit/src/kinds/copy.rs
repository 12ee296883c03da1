//! Declares a file or a tree whose content the document names by its hash.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use muster_doc::Tree;

use crate::access::Entry;
use crate::content::{Content, FILE_BYTES_MAX, FileSum, InvalidManifest, Manifest};
use crate::effect::{Item, Items};
use crate::fields::{Fields, present};
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::Earlier;
use crate::kinds::owner::Owner;
use crate::kinds::{Declared, Execution, Listed, Output, Position, Purpose, Watcher};
use crate::read::list::ListEntry;
use crate::step::{Class, Step, StepHash};
use crate::{CloudConfig, Source, StepKind, plain_path};

const PROGRAM_MODE: u32 = 0o755;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Copied {
    /// Absolute.
    pub path: String,
    pub form: CopyForm,
    /// The manifest of a tree, or the file.
    pub content: Content,
    /// Whether each link of the manifest becomes a copy of its target.
    pub follows_links: bool,
    /// Of all its files. `None` means the same as for a [`crate::FileStep`], apart from the programs of a tree.
    pub mode: Option<u32>,
    /// Of all its files, and of the folders that it creates.
    pub owner: Option<Owner>,
    /// The entries of the manifest that it leaves to other steps. Absolute and sorted.
    pub except: Vec<String>,
    /// The sum of its files and links at or below each path that another step names.
    pub watched: BTreeMap<String, FileSum>,
    /// The folders in or above it that earlier steps declare. These steps decide their owners.
    pub declared_folders: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyForm {
    File,
    /// The number of its files and their total size, for plans.
    Tree {
        count: u64,
        bytes: u64,
    },
}

impl CloudConfig {
    pub fn copies(&self) -> impl Iterator<Item = &Copied> {
        self.steps.iter().filter_map(Step::copy)
    }
}

impl Step {
    pub fn copy(&self) -> Option<&Copied> {
        if let StepKind::Copy(copy) = &self.kind { Some(copy) } else { None }
    }
}

impl Copied {
    pub fn is_tree(&self) -> bool {
        self.form != CopyForm::File
    }

    pub fn item(&self) -> Item {
        Item::Copy { path: self.path.clone(), is_tree: self.is_tree() }
    }

    /// The entries that the node gets for its manifest.
    pub fn entries_of(&self, manifest: Arc<Manifest>) -> Result<Arc<Manifest>, InvalidManifest> {
        if self.follows_links { manifest.with_followed_links().map(Arc::new) } else { Ok(manifest) }
    }

    /// The mode that it names for one of its files.
    pub fn mode_of(&self, is_program: bool) -> Option<u32> {
        self.mode.or(is_program.then_some(PROGRAM_MODE))
    }

    /// Whether it may have an entry at this absolute path. Only the manifest of a tree can tell for certain.
    pub fn covers(&self, path: &Path) -> bool {
        let is_excepted = |path: &str| self.except.binary_search_by(|other| other.as_str().cmp(path)).is_ok();
        match self.form {
            CopyForm::File => path == Path::new(&self.path),
            CopyForm::Tree { .. } => path.starts_with(&self.path) && !path.to_str().is_some_and(is_excepted),
        }
    }

    /// Whether it is a tree with files that this entry in the `files` of a unit or reload stands for.
    pub(crate) fn is_tree_named_by(&self, watched: &str) -> bool {
        let has_files = self.watched.get(watched).is_some_and(|sum| *sum != FileSum::default());
        self.is_tree() && (has_files || watched != "/" && Path::new(&self.path).starts_with(watched))
    }
}

impl Declared for Copied {
    /// Leaves out what follows from the manifest, and what only other steps need to know.
    fn hash(&self) -> StepHash {
        Fingerprint::new("copy")
            .text("path", &self.path)
            .flag("tree", self.is_tree())
            .flag("follows links", self.follows_links)
            .bytes("content", &self.content.hash.0)
            .number("mode", self.mode.map_or(-1, i64::from))
            .optional("owner", self.owner.as_ref().map(Owner::to_string).as_deref())
            .list("except", &self.except)
            .finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(self.item(), None)]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::File
    }

    fn execution(&self) -> Execution {
        Execution::Brief
    }
}

impl Listed for Copied {
    const KEYS: &[&str] = &[
        "manifest",
        "sha256",
        "size",
        "count",
        "bytes",
        "follow_links",
        "mode",
        "owner",
        "defer",
        "except",
        "watched",
    ];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let tree = entry.tree;
        let is_tree = present(tree, "manifest").is_some();
        if entry.name != plain_path(&entry.name) || entry.name.contains('\0') || entry.name == "/" && !is_tree {
            let message = format!("`{}` is not a valid name for this step", entry.name);
            fields.unsuitable(tree, message, "write an absolute path, as in `/opt/app`");
        } else if !is_tree && crate::gives_access(&entry.name) {
            let message = format!("`{}` gives access, which Muster could not revoke in this form", entry.name);
            fields.unsuitable(tree, message, "write it with `write_files`");
        }

        let content = content(fields, tree, if is_tree { "manifest" } else { "sha256" });
        let mut number = |key: &str| present(tree, key).map_or(Some(0), |value| fields.number::<u64>(value, key));
        let form =
            if is_tree { CopyForm::Tree { count: number("count")?, bytes: number("bytes")? } } else { CopyForm::File };

        let except = present(tree, "except").map(|list| fields.texts(list, "`except`", false)).unwrap_or_default();
        let mut except: Vec<String> = except.iter().map(|path| plain_path(path)).collect();
        except.sort();
        except.dedup();
        Some(Self {
            follows_links: fields.flag(tree, "follow_links", false),
            mode: entry.mode(fields),
            owner: entry.owner(fields),
            watched: watched(fields, tree),
            content: content?,
            path: entry.name,
            form,
            except,
            declared_folders: Vec::new(),
        })
    }

    fn position(&self) -> Position {
        Position::WithFiles
    }

    /// Watchers know a tree only by the sums in `watched`.
    fn output(&self) -> Option<Output<'_>> {
        (!self.is_tree()).then_some(Output::File(&self.path))
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, earlier: &Earlier) {
        self.declared_folders = earlier.folders_around(&self.path);
    }

    fn watcher(&self) -> Option<Watcher> {
        None
    }
}

/// `key` has the hash.
fn content(fields: &mut Fields, tree: &Tree, key: &str) -> Option<Content> {
    let hash = fields.optional_text(tree, key).and_then(|text| text.parse().ok());
    let size = present(tree, "size").and_then(|size| fields.number::<u64>(size, "`size`"));
    let content = hash.zip(size.filter(|size| *size <= FILE_BYTES_MAX)).map(|(hash, size)| Content { hash, size });
    if content.is_none() {
        let message =
            format!("an item of `copies` needs a SHA-256 as its `{key}`, and a `size` of at most {FILE_BYTES_MAX}");
        fields.unsuitable(tree, message, "use `source` in the `files` of the group");
    }
    content
}

fn watched(fields: &mut Fields, tree: &Tree) -> BTreeMap<String, FileSum> {
    let mut sums = BTreeMap::new();
    for (path, sum) in present(tree, "watched").and_then(|map| fields.mapping(map, "`watched`")).unwrap_or_default() {
        match sum.as_str().and_then(FileSum::parse) {
            Some(sum) => sums.extend([(plain_path(&path.text), sum)]),
            None => fields.wrong(sum, "a value of `watched`", "a sum in hexadecimal digits"),
        }
    }
    sums
}
