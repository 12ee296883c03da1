//! `cargo xtask dist`: builds the release files from this commit into `target/dist`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use muster_dist::Release;
use xtask::out::say;
use xtask::shell::{command, read};
use xtask::workspace;

use crate::bench;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Package this program instead of building one
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Output folder
    #[arg(long, value_name = "FOLDER", default_value = "target/dist")]
    out: PathBuf,
}

pub(crate) fn run(args: Args) -> Result<()> {
    let program = match args.program {
        Some(program) => program,
        None => bench::build()?,
    };
    let root = workspace::root();
    // The commit's time makes the build reproducible.
    let time = read(command("git", &["log", "-1", "--format=%ct"]))?.trim().parse().context("git knows its time")?;
    let release =
        Release { program: &program, root: &root, version: env!("CARGO_PKG_VERSION"), time, compressor: "xz" };
    for path in release.write(&root.join(args.out))? {
        let size = fs_err::metadata(&path)?.len();
        say(&format!("{:>9} KiB  {}", size.div_ceil(1024), path.display()));
    }
    Ok(())
}
