//! Development tasks: `cargo xtask COMMAND`. CI runs `verify`.

mod bench;
mod dist;
mod generate;
mod layers;
mod out;
mod page;
mod setup;
mod shell;
mod soak;
mod test;
mod tidy;
mod verify;
mod watch;
mod web;
mod workspace;

use std::process::ExitCode;

use anyhow::Result;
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
    Bench(bench::Args),
    /// Run tests at full counts, and write the results to docs/FAULTS.md
    Soak(soak::Args),
    /// Build the release files: a tarball, a Debian package, checksums, and a bill of materials
    Dist(dist::Args),
    /// Write all generated files
    Generate(generate::Args),
}

fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            out::complain(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Setup => setup::run(),
        Command::Test(args) => test::run(&args),
        Command::Verify => verify::run(),
        Command::Bench(args) => bench::run(&args),
        Command::Soak(args) => soak::run(&args),
        Command::Dist(args) => dist::run(args),
        Command::Generate(args) => generate::run(&args),
    }
}
