//! Reads the files of the project for the checks.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::workspace;

/// A file of the project.
#[derive(Debug)]
pub(super) struct File {
    /// The path relative to the root.
    pub(super) path: PathBuf,
    pub(super) text: String,
}

pub(super) fn read(extension: &str) -> Result<Vec<File>> {
    read_if(|path| path.extension().is_some_and(|found| found == extension))
}

pub(super) fn read_if(is_wanted: impl Fn(&Path) -> bool) -> Result<Vec<File>> {
    let wanted = workspace::files()?.into_iter().filter(|path| is_wanted(path));
    wanted.map(|path| Ok(File { text: fs_err::read_to_string(workspace::root().join(&path))?, path })).collect()
}
