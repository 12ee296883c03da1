//! Lists the available recipes.

use std::path::{Path, PathBuf};

use muster_doc::{Diagnostic, SourceMap, suggest};
use muster_recipe::Recipe;

use crate::Rejected;
use crate::files::Files;
use crate::load::{RecipeFolder, recipe_folder, recipe_names};

/// A recipe that a cluster file can use.
#[derive(Debug)]
pub struct Listed {
    pub name: String,
    /// Its folder; `None` if it is built in.
    pub place: Option<PathBuf>,
    /// The recipe, or its mistakes if it cannot be used.
    pub recipe: Result<Recipe, Rejected>,
}

/// The recipes that a cluster file in this folder can use, sorted by name.
pub fn recipes(files: &dyn Files, folder: &Path) -> Vec<Listed> {
    recipe_names(files, folder).iter().filter_map(|name| find_recipe(files, folder, name).ok()).collect()
}

/// Finds a recipe; the error is a hint that names available ones.
pub fn find_recipe(files: &dyn Files, folder: &Path, name: &str) -> Result<Listed, String> {
    let listed = |place, recipe| Listed { name: name.to_owned(), place, recipe };
    let mut sources = SourceMap::default();
    let RecipeFolder { place, shown, files } = match recipe_folder(files, folder, name) {
        Ok(Some(found)) => found,
        Ok(None) => {
            let names = recipe_names(files, folder);
            let known: Vec<&str> = names.iter().map(String::as_str).collect();
            return Err(suggest::hint(name, &known, "recipe"));
        }
        Err(unreadable) => return Ok(listed(None, Err(Rejected { sources, diagnostics: vec![unreadable] }))),
    };
    let (recipe, diagnostics) = Recipe::read(name, &shown, &files, &mut sources);
    let recipe = recipe.filter(|_| !diagnostics.iter().any(Diagnostic::is_error));
    Ok(listed(place, recipe.ok_or(Rejected { sources, diagnostics })))
}
