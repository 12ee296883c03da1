//! Finds, creates, fetches and tests recipes.

mod add;
pub mod content;
pub mod test;
mod test_plan;

use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_engine::compile::{Listed, Rejected, find_recipe};
use muster_files::Disk;
use muster_recipe::Recipe;
use schemars::JsonSchema;
use serde::Serialize;

pub use add::{RecipeSource, add};

/// The folder for recipes next to a cluster file.
const RECIPES: &str = "recipes";

/// The origin of a recipe that is part of the program.
const BUILT_IN: &str = "built-in";

/// `NAME` stands for the name of the recipe.
const FILES: [(&str, &str); 4] = [
    ("recipe.yaml", include_str!("new/recipe.yaml")),
    ("server.service.j2", include_str!("new/server.service.j2")),
    ("clients.j2", include_str!("new/clients.j2")),
    ("server.j2", include_str!("new/server.j2")),
];

#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedRecipe<'a> {
    name: &'a str,
    /// Its folder, or `built-in`.
    from: String,
    /// False if it has mistakes; `muster recipe show` lists them.
    usable: bool,
    roles: Vec<RecipeRole<'a>>,
    description: Option<&'a str>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RecipeRole<'a> {
    name: &'a str,
    description: &'a str,
}

/// Finds a recipe that has no mistakes; also returns where it is from.
pub fn usable(folder: &Path, name: &str) -> Result<(Recipe, String), Failure> {
    let listed = find_recipe(&*Disk::within(None), folder, name)
        .map_err(|hint| Failure::usage(format!("unknown recipe `{name}`"), format!("{hint}; `muster recipe ls`")))?;
    let from = origin(&listed);
    let rejected =
        |rejected: Rejected| Failure::Rejected { sources: rejected.sources, diagnostics: rejected.diagnostics };
    Ok((listed.recipe.map_err(rejected)?, from))
}

/// Writes a small recipe that works, and returns its folder.
pub fn create(name: &str) -> Result<PathBuf, Failure> {
    let folder = target(name)?;
    if folder.exists() {
        return Err(Failure::usage(format!("{} already exists", folder.display()), "choose another name"));
    }
    fs_err::create_dir_all(&folder)?;
    for (file, text) in FILES {
        fs_err::write(folder.join(file), text.replace("NAME", name))?;
    }
    Ok(folder)
}

/// The folder for a new recipe, below the current one.
fn target(name: &str) -> Result<PathBuf, Failure> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !name.chars().all(is_allowed) || name.len() > 30 {
        let hint = "use at most 30 letters, digits, dashes and underscores, and begin with a letter";
        return Err(Failure::usage(format!("`{name}` cannot be the name of a recipe"), hint));
    }
    Ok(Path::new(RECIPES).join(name))
}

/// The origin of a recipe, for text and `--json`.
pub fn origin(listed: &Listed) -> String {
    let shown = |folder: &PathBuf| folder.strip_prefix(".").unwrap_or(folder).display().to_string();
    listed.place.as_ref().map_or_else(|| BUILT_IN.to_owned(), shown)
}

pub fn describe(listed: &Listed) -> ListedRecipe<'_> {
    let recipe = listed.recipe.as_ref().ok();
    ListedRecipe {
        name: &listed.name,
        from: origin(listed),
        usable: recipe.is_some(),
        roles: recipe.map(roles).unwrap_or_default(),
        description: recipe.map(|recipe| recipe.description.trim()),
    }
}

fn roles(recipe: &Recipe) -> Vec<RecipeRole<'_>> {
    recipe.roles.iter().map(|(name, role)| RecipeRole { name, description: role.description.trim() }).collect()
}
