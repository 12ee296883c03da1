//! Finds recipes, and loads the files in their folders.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use muster_built_in_recipes as built_in_recipes;
use muster_doc::template::RENDERED_BYTES_MAX;
use muster_doc::{Diagnostic, codes};
use muster_recipe::{CopiedFile, CopySource, RecipeFiles};
use muster_types::text;

use crate::files::{FOLDER_DEPTH_MAX, Files, Inline, READ_BYTES_MAX, RECIPE_ENTRIES_MAX, Scan};

/// The folder for recipes next to the cluster file.
pub(super) const RECIPES: &str = "recipes";

/// The files of a recipe, by path.
pub(crate) struct RecipeFolder<'a> {
    /// `None` if it is built in.
    pub(crate) place: Option<PathBuf>,
    /// Its name in messages.
    pub(crate) shown: String,
    pub(crate) files: RecipeFiles<'a>,
}

/// Collects the files of a folder. Hidden files and editor backups are skipped.
struct Walk<'a> {
    disk: &'a dyn Files,
    files: RecipeFiles<'a>,
    entries: usize,
    text_bytes: usize,
}

/// Finds a recipe by name, for a cluster file in this folder.
pub(crate) fn recipe_folder<'a>(
    disk: &'a dyn Files,
    folder: &Path,
    name: &str,
) -> Result<Option<RecipeFolder<'a>>, Diagnostic> {
    let beside = folder.join(RECIPES).join(name);
    if !disk.is_folder(&beside) {
        let files = RecipeFiles { texts: with_borrowed(built_in(name)), ..RecipeFiles::default() };
        let found = RecipeFolder { place: None, shown: format!("built-in:{name}"), files };
        return Ok(Some(found).filter(|found| !found.files.texts.is_empty()));
    }

    let mut walk = Walk { disk, files: RecipeFiles::default(), entries: 0, text_bytes: 0 };
    walk.add_folder(&beside, "", 0).map_err(|reason| {
        let message = format!("the recipe `{name}` cannot be read: {reason}");
        Diagnostic::error(codes::RECIPE_LOADING, message, "check the files in the recipe's folder")
    })?;
    let files = RecipeFiles { texts: with_borrowed(walk.files.texts), copies: walk.files.copies };
    Ok(Some(RecipeFolder { place: Some(beside), shown: format!("{RECIPES}/{name}"), files }))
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

impl Walk<'_> {
    fn add_folder(&mut self, folder: &Path, prefix: &str, depth: usize) -> Result<(), String> {
        if depth > FOLDER_DEPTH_MAX {
            return Err(format!("its folders are nested deeper than {FOLDER_DEPTH_MAX}"));
        }
        for name in self.disk.list(folder).ok_or("it is not a folder")?.map_err(|reason| reason.to_string())? {
            if name.starts_with('.') || name.ends_with('~') {
                continue;
            }
            self.entries += 1;
            if self.entries > RECIPE_ENTRIES_MAX {
                return Err(format!("it has more than {RECIPE_ENTRIES_MAX} files and folders"));
            }
            let path = folder.join(&name);
            if self.disk.is_folder(&path) {
                self.add_folder(&path, &format!("{prefix}{name}/"), depth + 1)?;
            } else {
                self.add_file(&path, format!("{prefix}{name}"))?;
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, name: String) -> Result<(), String> {
        let shown = format!("`{name}`");
        let is_main = name == "recipe.yaml";
        if !is_main
            && let Some(scan) = self.disk.scan(path, Inline::Texts).map_err(|it| format!("{shown} {}", it.fault))?
        {
            self.files.copies.insert(name, copied_file(self.disk, &scan, shown));
            return Ok(());
        }

        let bytes = self.disk.read(path).map_err(|reason| format!("{shown}: {reason}"))?;
        self.text_bytes += bytes.len();
        if self.text_bytes > RENDERED_BYTES_MAX {
            return Err(format!("its texts have more than {} MiB", RENDERED_BYTES_MAX >> 20));
        }
        // The other files may be copied to nodes.
        let text = if is_main { text::decode(&shown, &bytes) } else { text::verbatim(&shown, bytes) };
        self.files.texts.insert(name, text.map_err(|error| error.to_string())?);
        Ok(())
    }
}

fn copied_file<'a>(disk: &'a dyn Files, scan: &Scan, shown: String) -> CopiedFile<'a> {
    let content = scan.root.content;
    let read = move || {
        if content.size > READ_BYTES_MAX {
            return Err(format!("{shown} is larger than {} MiB", READ_BYTES_MAX >> 20));
        }
        disk.bytes(content).map_err(|error| format!("{shown}: {error}"))
    };
    CopiedFile { source: CopySource::File { content, is_program: scan.is_program }, read: Box::new(read) }
}
