//! Generated files: written by `cargo xtask generate`, and compared by `verify`.

mod clippy;
mod cluster_file;
mod reference;

use anyhow::{Context as _, Result, bail};

use crate::out::say;
use crate::{soaks, web, workspace};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Write nothing, but fail if a file is not up to date
    #[arg(long)]
    check: bool,
}

type Make = fn() -> Result<String>;

/// Generated files with fixed paths, relative to the root.
const GENERATORS: [(&str, Make); 8] = [
    ("crates/core/clippy.toml", clippy::of_the_core),
    ("docs/reference/cluster-file.md", cluster_file::page),
    ("docs/reference/cli.md", reference::command_line),
    ("docs/reference/codes.md", reference::codes),
    ("docs/reference/cluster.schema.json", reference::schema),
    ("docs/reference/output.schema.json", reference::output_schema),
    ("openapi/controller.json", reference::openapi),
    (soaks::page::PATH, soaks::page::generate),
];

pub(crate) fn run(args: &Args) -> Result<()> {
    if args.check {
        return check();
    }
    for (path, text) in differences()? {
        let whole = workspace::root().join(&path);
        fs_err::create_dir_all(whole.parent().context("a file lies in a folder")?)?;
        fs_err::write(&whole, text)?;
        say(&format!("written: {path}"));
    }
    web::build()
}

pub(crate) fn check() -> Result<()> {
    let stale: Vec<String> = differences()?.into_iter().map(|(path, _)| path).collect();
    if !stale.is_empty() {
        bail!("not up to date: {}\nhint: run `cargo xtask generate` and commit what it writes", stale.join(", "));
    }
    web::check()
}

/// Files that are not up to date, with their correct content.
fn differences() -> Result<Vec<(String, String)>> {
    let made = GENERATORS.into_iter().map(|(path, make)| {
        let text = make().with_context(|| format!("cannot generate {path}"))?;
        Ok((path.to_owned(), text))
    });
    let mut files = made.collect::<Result<Vec<_>>>()?;
    files.extend(reference::pages_of_codes()?);
    files.retain(|(path, text)| fs_err::read_to_string(workspace::root().join(path)).ok().as_ref() != Some(text));
    Ok(files)
}
