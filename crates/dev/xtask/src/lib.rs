//! Development tasks: `cargo xtask COMMAND`. CI runs `verify`.
//!
//! This crate uses no other crate of the workspace: it is built first, with other features of the libraries, so all that it
//! uses is compiled twice. Tasks that need those crates are in `xtask-long`.

mod generate;
mod layers;
pub mod out;
pub mod page;
pub mod setup;
pub mod shell;
mod test;
mod tidy;
mod verify;
mod watch;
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
    /// Install the dependencies of the tests, as listed in `setup.rs`; fast if nothing is missing
    Setup,
    /// Run all tests at reduced counts; further arguments are passed to `cargo test`
    Test(test::Args),
    /// Run all checks of CI: format, lints, layers, generated files, tests
    Verify,
    /// Run a benchmark, and write the results to docs/BENCH.md
    Bench(Passed),
    /// Run tests at full counts, and write the results to docs/FAULTS.md
    Soak(Passed),
    /// Build the release files: a tarball, a Debian package, checksums, and a bill of materials
    Dist(Passed),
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
