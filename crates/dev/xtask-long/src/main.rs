//! The tasks of `cargo xtask` that CI does not run, and that use crates of the workspace.

mod bench;
mod dist;
mod soak;
mod stamp;

use std::process::ExitCode;

use clap::Parser;
use xtask::setup::RaisedLimits;

#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
enum Command {
    /// Run a benchmark, and write the results to docs/BENCH.md
    Bench(bench::Args),
    /// Run tests at full counts, and write the results to docs/development/soaks.md
    Soak(soak::Args),
    /// Build the release files: a tarball, a Debian package, checksums, and a bill of materials
    Dist(dist::Args),
}

fn main() -> ExitCode {
    xtask::out::conclude(match Command::parse() {
        Command::Bench(args) => RaisedLimits::raise().and_then(|_limits| bench::run(&args)),
        Command::Soak(args) => soak::run(&args),
        Command::Dist(args) => dist::run(args),
    })
}
