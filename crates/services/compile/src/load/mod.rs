//! Loads the recipes and files that a cluster file refers to.

pub(crate) mod catalog;
mod inventory;
pub(crate) mod layers;
pub(crate) mod neighbours;
mod recipe_folder;
mod tables;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine as _;
use muster_cloudinit::content::InvalidManifest;
use muster_doc::read::is_template;
use muster_doc::{Diagnostic, Node, Scalar, SourceMap, Span, Spanned, Style, Tree, codes, decode_source, suggest};
use muster_provider::HostFolder;
use muster_recipe::{CopySource, Copying, Recipe};
use muster_spec::MountSpec;
use muster_types::text;
use sha2::{Digest as _, Sha256};

use self::layers::Folders;
use super::files::{FilesOrigin, Inline, READ_BYTES_MAX, ScanFault, Unreadable, Unscanned};
pub(crate) use inventory::{HostValues, InventoryHosts, with_inventories};
use recipe_folder::RECIPES;
pub(crate) use recipe_folder::{RecipeFolder, recipe_folder, recipe_names};

const FETCH: &str = "let the nodes fetch it, with `git`, or with `url` and `unpack`";

/// Reads files relative to the folder of the file that refers to them.
pub(crate) struct Loader<'a> {
    pub(crate) folders: &'a Folders,
    recipes: BTreeMap<String, Option<Recipe>>,
    /// Of all recipes and files, in the order in which they were loaded.
    hash: RefCell<Sha256>,
    /// The value of `follow_links` for the entries that have none.
    pub(crate) follows_links: bool,
    /// Whether a tree has had links, and they were followed.
    pub(crate) has_followed_links: Cell<bool>,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(folders: &'a Folders) -> Self {
        Self {
            folders,
            recipes: BTreeMap::new(),
            hash: RefCell::default(),
            follows_links: false,
            has_followed_links: Cell::new(false),
        }
    }

    /// The hash of everything that was loaded, and of the tree that refers to it.
    pub(crate) fn content_hash(&self, tree: &Tree) -> String {
        hex::encode(self.hash.borrow().clone().chain_update(muster_doc::emit(tree)).finalize())
    }

    pub(crate) fn add_to_hash(&self, name: &str, content: &[u8]) {
        let mut hash = self.hash.borrow_mut();
        hash.update(Sha256::digest(name));
        hash.update(Sha256::digest(content));
    }

    fn add_copy_to_hash(&self, name: &str, source: &CopySource) {
        let form = if source.manifest().is_some() { "tree" } else { "file" };
        self.add_to_hash(&format!("{name}\0{form}"), &source.content().hash.0);
    }

    /// Loads a recipe by name; a folder next to the cluster file takes precedence over a built-in recipe. Each recipe is read
    /// once, and its mistakes are reported then.
    pub(crate) fn load_recipe(&mut self, name: &Spanned<String>, sources: &mut SourceMap, out: &mut Vec<Diagnostic>) {
        if !self.recipes.contains_key(&name.value) {
            let recipe = self.read_recipe(name, sources, out);
            self.recipes.insert(name.value.clone(), recipe);
        }
    }

    /// The recipes that were loaded without errors.
    pub(crate) fn loaded(&self) -> impl Iterator<Item = &Recipe> {
        self.recipes.values().flatten()
    }

    /// Whether the file's folder has no recipe of this name.
    pub(crate) fn is_built_in(&self, name: &str) -> bool {
        !self.folders.files().is_folder(&self.folders.main().join(RECIPES).join(name))
    }

    fn read_recipe(
        &self,
        name: &Spanned<String>,
        sources: &mut SourceMap,
        out: &mut Vec<Diagnostic>,
    ) -> Option<Recipe> {
        let RecipeFolder { shown, files, .. } =
            match recipe_folder(self.folders.files(), self.folders.main(), &name.value) {
                Ok(Some(folder)) => folder,
                Ok(None) => {
                    let names = recipe_names(self.folders.files(), self.folders.main());
                    let known: Vec<&str> = names.iter().map(String::as_str).collect();
                    let message = format!("there is no recipe `{}`", name.value);
                    let hint = suggest::hint(&name.value, &known, "recipe");
                    let unknown = Diagnostic::error(codes::RECIPE_UNKNOWN, message, hint);
                    out.push(unknown.at(name.span, "no such recipe"));
                    return None;
                }
                Err(unreadable) => {
                    out.push(unreadable.at(name.span, "requested here"));
                    return None;
                }
            };
        for (path, text) in &files.texts {
            self.add_to_hash(&format!("{}/{path}", name.value), text.as_bytes());
        }
        for (path, file) in &files.copies {
            self.add_copy_to_hash(&format!("{}/{path}", name.value), &file.source);
        }
        let (recipe, mut diagnostics) = Recipe::read(&name.value, &shown, &files, sources);
        for diagnostic in &mut diagnostics {
            if diagnostic.span.is_none() {
                *diagnostic = diagnostic.clone().at(name.span, "requested here");
            }
        }
        let broken = diagnostics.iter().any(Diagnostic::is_error);
        out.append(&mut diagnostics);
        recipe.filter(|_| !broken)
    }

    /// Reads a file that the cluster file names.
    fn bytes(&self, path: &Spanned<String>, out: &mut Vec<Diagnostic>) -> Option<Vec<u8>> {
        let full: PathBuf = self.folders.of(path.span).join(&path.value);
        let reason = match self.folders.files().read(&full) {
            Ok(bytes) => {
                self.add_to_hash(&path.value, &bytes);
                return Some(bytes);
            }
            Err(Unreadable::TooLarge) => {
                let message = format!("`{}` is larger than {} MiB", path.value, READ_BYTES_MAX >> 20);
                let hint =
                    "a larger file can only be copied: with `source`, and without `validate` or `changed_by_commands`";
                out.push(Diagnostic::error(codes::FILE_TOO_LARGE, message, hint).at(path.span, "too large"));
                return None;
            }
            Err(reason) => reason,
        };
        let message = format!("`{}` cannot be read: {reason}", path.value);
        out.push(Diagnostic::error(codes::FILE_MISSING, message, hint_for(&reason)).at(path.span, "refers to a file"));
        None
    }

    /// Hashes a folder or a large file that the cluster file names as a `source`.
    fn copying(&self, path: &Spanned<String>, follows_links: Option<bool>, out: &mut Vec<Diagnostic>) -> Copying {
        match self.scan(path, follows_links.unwrap_or(self.follows_links)) {
            Ok(None) => Copying::InDocument,
            Ok(Some(source)) => {
                self.add_copy_to_hash(&path.value, &source);
                Copying::ByHash(source)
            }
            Err(refusal) => {
                out.push(refusal);
                Copying::Refused
            }
        }
    }

    fn scan(&self, path: &Spanned<String>, follows_links: bool) -> Result<Option<CopySource>, Diagnostic> {
        let files = self.folders.files();
        let scan = files.scan(&self.folders.of(path.span).join(&path.value), Inline::All);
        let Some(scan) = scan.map_err(|unscanned| not_scanned(path, &unscanned))? else { return Ok(None) };
        let content = scan.root.content;
        if !scan.root.is_tree {
            return Ok(Some(CopySource::File { content, is_program: scan.is_program }));
        }

        let manifest = files.manifest(content).map_err(|error| {
            let message = format!("`{}` cannot be read: {error}", path.value);
            Diagnostic::error(codes::FILE_MISSING, message, "run `muster up` with the original files")
                .at(path.span, "this folder")
        })?;
        if manifest.contents().next().is_none() {
            return Err(without_files(path));
        }
        if !follows_links || !manifest.has_links() {
            return Ok(Some(CopySource::Tree { content, manifest, follows_links: false }));
        }

        self.has_followed_links.set(true);
        let followed = manifest.with_followed_links().map_err(|error| not_followed(path, error))?;
        Ok(Some(CopySource::Tree { content, manifest: Arc::new(followed), follows_links: true }))
    }

    /// A folder of this machine that is mounted on nodes.
    pub(crate) fn host_folder(&self, mount: &MountSpec, out: &mut Vec<Diagnostic>) -> Option<HostFolder> {
        let MountSpec { source, target, writable } = mount;
        if self.folders.files().origin() == FilesOrigin::Uploaded {
            let message =
                format!("`{}` is a folder of the controller's machine, and this file came from another", source.value);
            let hint = "run `muster up` on that machine, or copy files with `files:`";
            out.push(
                Diagnostic::error(codes::MOUNT, message, hint)
                    .at(source.span, "not allowed in files from other machines"),
            );
            return None;
        }
        let folder = self.folders.of(source.span).join(&source.value);
        let reason = match self.folders.files().mountable(&folder) {
            Ok(source) => {
                return Some(HostFolder { source, target: PathBuf::from(&target.value), writable: *writable });
            }
            Err(reason) => reason,
        };
        let message = format!("`{}` cannot be mounted on nodes: {reason}", source.value);
        let hint = "create the folder, or correct its path, which is relative to the cluster file";
        out.push(Diagnostic::error(codes::MOUNT, message, hint).at(source.span, "no such folder"));
        None
    }

    /// Reads a template, as a scalar whose span points into it.
    pub(crate) fn template(
        &self,
        path: &Spanned<String>,
        sources: &mut SourceMap,
        out: &mut Vec<Diagnostic>,
    ) -> Option<Tree> {
        let bytes = self.bytes(path, out)?;
        let text = match decode_source(sources, &path.value, &bytes) {
            Ok(text) => text,
            Err(found) => {
                let hint = "save the template as UTF-8, or copy the file as it is, with `source:`".to_owned();
                out.push(Diagnostic { hint, ..found }.related(path.span, "used as a template here"));
                return None;
            }
        };
        let source = sources.add(path.value.clone(), text.clone());
        let span = Span { source, start: 0, end: text.len() };
        Some(Tree { node: Node::Scalar(Scalar { text, style: Style::Block }), span })
    }

    /// Reads a YAML file.
    pub(crate) fn yaml(
        &self,
        path: &Spanned<String>,
        sources: &mut SourceMap,
        out: &mut Vec<Diagnostic>,
    ) -> Option<Tree> {
        let bytes = self.bytes(path, out)?;
        let (tree, mut diagnostics) = muster_doc::parse_bytes(sources, &path.value, &bytes);
        if let Some(hint) = foreign_lines(&bytes).filter(|_| tree.is_none()) {
            diagnostics.iter_mut().filter(|found| found.is_error()).for_each(|found| hint.clone_into(&mut found.hint));
        }
        out.append(&mut diagnostics);
        tree
    }
}

fn hint_for(reason: &Unreadable) -> &'static str {
    if matches!(reason, Unreadable::NoTarget(_)) {
        "correct the link, or remove it; Muster copies what a link leads to"
    } else {
        "write a path relative to the folder of the file that names it, or an absolute path"
    }
}

fn not_scanned(source: &Spanned<String>, Unscanned { path, fault }: &Unscanned) -> Diagnostic {
    let (code, hint) = match fault {
        ScanFault::Unreadable(reason) => (codes::FILE_MISSING, hint_for(reason)),
        ScanFault::Unlisted(_) => (codes::FILE_MISSING, "check the folder and its permissions"),
        ScanFault::Loop => (codes::FILE_MISSING, "remove the link, or declare it with `link`"),
        ScanFault::LargeFile => (codes::FILE_TOO_LARGE, "let the nodes download it, with `url` and `sha256`"),
        ScanFault::LargeTree | ScanFault::ManyEntries | ScanFault::Deep => (codes::FILE_TOO_LARGE, FETCH),
    };
    let shown = format!("{}/{path}", source.value.trim_end_matches('/'));
    Diagnostic::error(code, format!("`{}` {fault}", shown.trim_end_matches('/')), hint).at(source.span, "this source")
}

fn not_followed(source: &Spanned<String>, error: InvalidManifest) -> Diagnostic {
    let unscanned = match error {
        InvalidManifest::Path(link) => Unscanned { path: link.escape_ascii().to_string(), fault: ScanFault::Loop },
        InvalidManifest::TooLarge | InvalidManifest::Format => {
            Unscanned { path: String::new(), fault: ScanFault::ManyEntries }
        }
    };
    not_scanned(source, &unscanned)
}

/// It may be a submodule or a share that is not there, and the nodes would lose all its files.
fn without_files(folder: &Spanned<String>) -> Diagnostic {
    let message = format!("the folder `{}` has no files", folder.value);
    Diagnostic::error(codes::FILE_MISSING, message, "for an empty folder, write `folder: true`")
        .at(folder.span, "empty")
}

/// SHA-256 of the texts in their order, lower-case hex. File names are not included, since a file may have several
/// paths.
pub fn sources_hash(sources: &SourceMap) -> String {
    let mut hash = Sha256::new();
    for (_, text) in sources.iter() {
        hash.update(format!("{}:{text}\n", text.len()));
    }
    hex::encode(hash.finalize())
}

/// A hint for a file that becomes valid YAML only after its template lines are rendered.
fn foreign_lines(bytes: &[u8]) -> Option<&'static str> {
    let text = text::decode(&"", bytes).ok()?;
    let begins = |mark: &str| text.lines().any(|line| line.trim_start().starts_with(mark));
    if begins("%{") {
        return Some(
            "lines such as `%{ if … }` belong to Terraform: render the file with `templatefile`, and use the result here",
        );
    }
    let hint = "templates are rendered after the YAML is parsed: put `{% … %}` into a text, not between lines of YAML";
    begins("{%").then_some(hint)
}

/// Content that is not rendered. Binary data, and text that looks like a template, is encoded in base64.
pub(crate) struct Verbatim {
    pub(crate) content: Tree,
    pub(crate) base64: bool,
}

impl Verbatim {
    pub(crate) fn of(bytes: Vec<u8>, span: Span) -> Self {
        let text = match String::from_utf8(bytes) {
            Ok(text) if !is_template(&text) => return Self { content: Tree::text(text, span), base64: false },
            Ok(text) => base64::engine::general_purpose::STANDARD.encode(text),
            Err(error) => base64::engine::general_purpose::STANDARD.encode(error.as_bytes()),
        };
        Self { content: Tree::text(text, span), base64: true }
    }
}
