//! Provides the folder `recipes` of a test, with the current or the earlier version of the recipe.

use std::io;
use std::path::Path;

use fs_err::os::unix::fs::symlink;
use muster_app::error::Failure;

use crate::recipe::{RECIPES, usable};

/// The folder with links to the earlier version and to the user's other recipes.
const EARLIER: &str = "earlier";

/// Checks the earlier version, so that a mistake in it is reported before a cluster is created.
pub(super) fn prepare_earlier(folder: &Path, name: &str, source: &Path) -> Result<(), Failure> {
    if !source.join("recipe.yaml").is_file() {
        let message = format!("{} has no recipe.yaml", source.display());
        return Err(Failure::usage(message, "give `--from` the folder with the earlier version of the recipe"));
    }

    let links = folder.join(EARLIER).join(RECIPES);
    fs_err::create_dir_all(&links)?;
    symlink(std::path::absolute(source)?, links.join(name))?;
    if Path::new(RECIPES).is_dir() {
        for entry in fs_err::read_dir(std::path::absolute(RECIPES)?)? {
            let entry = entry?;
            if entry.file_name() != name {
                symlink(entry.path(), links.join(entry.file_name()))?;
            }
        }
    }

    usable(&folder.join(EARLIER), name).map(drop)
}

pub(super) fn use_current(folder: &Path) -> io::Result<()> {
    link(folder, &std::path::absolute(RECIPES)?)
}

pub(super) fn use_earlier(folder: &Path) -> io::Result<()> {
    link(folder, &folder.join(EARLIER).join(RECIPES))
}

fn link(folder: &Path, target: &Path) -> io::Result<()> {
    let new = folder.join("recipes.new");
    symlink(target, &new)?;
    fs_err::rename(new, folder.join(RECIPES))
}
