//! Loads the recipes and files that a cluster file refers to.

mod inventory;
pub(crate) mod neighbours;
mod tables;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use muster_built_in_recipes as built_in_recipes;
use muster_doc::read::is_template;
use muster_doc::{Diagnostic, Node, Scalar, SourceMap, Span, Spanned, Style, Tree, codes, decode_source, suggest};
use muster_provider::HostFolder;
use muster_recipe::Recipe;
use muster_spec::MountSpec;
use muster_types::text;
use sha2::{Digest as _, Sha256};

use super::files::{Files, FilesOrigin, READ_BYTES_MAX, Unreadable};
use super::layers::Folders;
pub(crate) use inventory::{HostValues, InventoryHosts, with_inventories};

/// Maximum number of files in a recipe, and maximum depth of its folders.
const RECIPE_FILES_MAX: usize = 200;
const RECIPE_DEPTH_MAX: usize = 4;

/// The folder for recipes next to the cluster file.
const RECIPES: &str = "recipes";

/// Reads files relative to the folder of the file that refers to them.
pub(crate) struct Loader<'a> {
    folders: &'a Folders,
    recipes: BTreeMap<String, Option<Recipe>>,
    /// Of all recipes and files, in the order in which they were loaded.
    hash: RefCell<Sha256>,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(folders: &'a Folders) -> Self {
        Self { folders, recipes: BTreeMap::new(), hash: RefCell::default() }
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
        for (path, text) in &files {
            self.add_to_hash(&format!("{}/{path}", name.value), text.as_bytes());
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
                let hint = "let the node download large files itself, with `url` and `sha256`";
                out.push(Diagnostic::error(codes::FILE_TOO_LARGE, message, hint).at(path.span, "too large"));
                return None;
            }
            Err(reason) => reason,
        };
        let message = format!("`{}` cannot be read: {reason}", path.value);
        let hint = if matches!(reason, Unreadable::NoTarget(_)) {
            "correct the link, or remove it; Muster copies what a link leads to"
        } else {
            "write a path relative to the folder of the file that names it, or an absolute path"
        };
        out.push(Diagnostic::error(codes::FILE_MISSING, message, hint).at(path.span, "refers to a file"));
        None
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

/// The files of a recipe, by path.
pub(crate) struct RecipeFolder {
    /// `None` if it is built in.
    pub(crate) place: Option<PathBuf>,
    /// Its name in messages.
    pub(crate) shown: String,
    pub(crate) files: BTreeMap<String, String>,
}

/// Finds a recipe by name, for a cluster file in this folder.
pub(crate) fn recipe_folder(disk: &dyn Files, folder: &Path, name: &str) -> Result<Option<RecipeFolder>, Diagnostic> {
    let beside = folder.join(RECIPES).join(name);
    if !disk.is_folder(&beside) {
        let files = with_borrowed(built_in(name));
        let found = RecipeFolder { place: None, shown: format!("built-in:{name}"), files };
        return Ok(Some(found).filter(|found| !found.files.is_empty()));
    }
    let mut files = BTreeMap::new();
    read_folder(disk, &beside, "", 0, &mut files).map_err(|reason| {
        let message = format!("the recipe `{name}` cannot be read: {reason}");
        Diagnostic::error(codes::RECIPE_LOADING, message, "check the files in the recipe's folder")
    })?;
    Ok(Some(RecipeFolder { place: Some(beside), shown: format!("{RECIPES}/{name}"), files: with_borrowed(files) }))
}

/// The names of the recipes that a cluster file in this folder can use.
pub(crate) fn recipe_names(disk: &dyn Files, folder: &Path) -> BTreeSet<String> {
    let folder = folder.join(RECIPES);
    let beside = disk.list(&folder).into_iter().flatten().flatten().filter(|name| disk.is_folder(&folder.join(name)));
    let built_in = built_in_recipes::paths().filter_map(|path| path.split_once('/').map(|(name, _)| name.to_owned()));
    beside.filter(|name| !name.starts_with('.')).chain(built_in).collect()
}

/// Adds the files of built-in recipes that a recipe names, as in `source: built-in/nfs/share.sh`, and the functions for hosts.
fn with_borrowed(mut files: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let main = files.get("recipe.yaml").cloned().unwrap_or_default();
    for word in main.split(|letter: char| letter.is_whitespace() || ",}\"'".contains(letter)) {
        let path = word.strip_prefix("built-in/").filter(|path| !path.contains(".."));
        if let Some(text) = path.and_then(built_in_recipes::text) {
            files.entry(word.to_owned()).or_insert(text);
        } else if word == "built-in/host.sh" {
            files.entry(word.to_owned()).or_insert_with(|| muster_cloudinit::host::script(""));
        }
    }
    files
}

fn built_in(name: &str) -> BTreeMap<String, String> {
    let prefix = format!("{name}/");
    let files = built_in_recipes::paths()
        .filter_map(|path| Some((path.strip_prefix(&prefix)?.to_owned(), built_in_recipes::text(path)?)));
    files.collect()
}

/// Reads the text files of a folder, by relative path. Hidden files and editor backups are skipped.
fn read_folder(
    disk: &dyn Files,
    folder: &Path,
    prefix: &str,
    depth: usize,
    files: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    if depth > RECIPE_DEPTH_MAX {
        return Err(format!("its folders are nested deeper than {RECIPE_DEPTH_MAX}"));
    }
    for name in disk.list(folder).ok_or("it is not a folder")?.map_err(|reason| reason.to_string())? {
        if name.starts_with('.') || name.ends_with('~') {
            continue;
        }
        let path = folder.join(&name);
        if disk.is_folder(&path) {
            read_folder(disk, &path, &format!("{prefix}{name}/"), depth + 1, files)?;
            continue;
        }
        if files.len() >= RECIPE_FILES_MAX {
            return Err(format!("it has more than {RECIPE_FILES_MAX} files"));
        }
        let bytes = disk.read(&path).map_err(|reason| format!("`{prefix}{name}`: {reason}"))?;
        let name = format!("{prefix}{name}");
        let shown = format!("`{name}`");
        // The other files may be copied to nodes.
        let text = if name == "recipe.yaml" { text::decode(&shown, &bytes) } else { text::verbatim(&shown, bytes) };
        files.insert(name, text.map_err(|error| error.to_string())?);
    }
    Ok(())
}
