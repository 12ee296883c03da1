//! Development tasks: `cargo xtask COMMAND`. CI runs `lint` and `test`.
//!
//! This crate uses no other crate of the workspace: it is built first, with other features of the libraries, so all that it
//! uses is compiled twice. Tasks that need those crates are in `xtask-long`.

mod generate;
mod layers;
pub mod lint;
pub mod linted;
pub mod out;
pub mod page;
pub mod setup;
pub mod shell;
pub mod soaks;
mod test;
mod tidy;
mod verify;
pub mod web;
pub mod workspace;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand};

/// Development tasks
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Install what all tests and lints need; fast if nothing is missing
    Setup,
    /// Check format, clippy and layers, and run the tests that need no server, no root and no installation
    Check,
    /// Run all tests, or those of one area, after installing what they need
    Test(test::Args),
    /// Check the sources in all languages, dependencies and generated files
    Lint,
    /// Run all checks of CI: `lint`, then `test`
    Verify,
    /// Run a benchmark, and write the results to docs/BENCH.md
    Bench(Passed),
    /// Run tests at full counts, and write the results to docs/development/soaks.md
    Soak(Passed),
    /// Build the release files: a tarball, a Debian package, checksums, and a bill of materials
    Dist(Passed),
    /// Build the manual as a site with search in target/site, and check its links
    Docs,
    /// Write all generated files
    Generate(generate::Args),
}

/// Arguments of `xtask-long`, which also prints the help.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
struct Passed {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
    arguments: Vec<OsString>,
}

/// Runs the task that the command line names.
pub fn run() -> Result<()> {
    match Cli::parse().command {
        Command::Setup => setup::run(),
        Command::Test(args) => test::run(&args),
        Command::Docs => {
            shell::run(setup::mkdocs()?.command("mkdocs", &["build", "--strict", "-f", ".config/mkdocs.yml"]))
        }
        Command::Check => verify::check(),
        Command::Lint => verify::lint(),
        Command::Verify => verify::run(),
        Command::Bench(_) | Command::Soak(_) | Command::Dist(_) => {
            let mut long = shell::cargo(&["run", "--quiet", "--package", "xtask-long", "--"]);
            // Relative paths in the arguments keep their meaning.
            long.args(std::env::args_os().skip(1)).current_dir(".");
            Err(long.exec()).context("cannot start cargo")
        }
        Command::Generate(args) => generate::run(&args),
    }
}
