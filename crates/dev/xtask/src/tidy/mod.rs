//! Checks conventions that the compiler does not: reads the whole project and reports all violations.

mod client_types;
mod cycles;
mod early_returns;
mod links;
mod manifests;
mod programs;
mod releases;
mod scenarios;
mod shell_assertions;
mod shell_syntax;
mod single_places;
mod sources;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::workspace;

/// A file of the project.
#[derive(Debug)]
struct File {
    /// The path relative to the root.
    path: PathBuf,
    text: String,
}

/// Fails with all violations.
pub(crate) fn check() -> Result<()> {
    let sources = read("rs")?;
    let mut complaints = sources::complaints(&sources);
    complaints.extend(early_returns::complaints(&sources)?);
    complaints.extend(client_types::complaints(&sources)?);
    complaints.extend(programs::complaints(&sources));
    complaints.extend(single_places::complaints(&sources));
    complaints.extend(cycles::complaints(&sources)?);
    complaints.extend(manifests::complaints(&read("toml")?, &sources)?);
    complaints.extend(manifests::banned_crates()?);
    complaints.extend(releases::complaints(&read_if(releases::is_checked)?));
    let pages = read("md")?;
    complaints.extend(links::complaints(&pages));
    complaints.extend(scenarios::complaints(&pages, &sources));
    for files in [sources, pages, read("sh")?, read_if(|path| path.ends_with("recipe.yaml"))?] {
        complaints.extend(shell_assertions::complaints(&files)?);
    }
    if !complaints.is_empty() {
        bail!("{}", complaints.join("\n"));
    }
    Ok(())
}

fn read(extension: &str) -> Result<Vec<File>> {
    read_if(|path| path.extension().is_some_and(|found| found == extension))
}

fn read_if(is_wanted: impl Fn(&Path) -> bool) -> Result<Vec<File>> {
    let wanted = workspace::files()?.into_iter().filter(|path| is_wanted(path));
    wanted.map(|path| Ok(File { text: fs_err::read_to_string(workspace::root().join(&path))?, path })).collect()
}
