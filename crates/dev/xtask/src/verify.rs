//! `cargo xtask verify`: runs all checks of CI, and shows when each step began.

use std::ffi::OsString;
use std::time::Instant;

use anyhow::{Context as _, Result};

use crate::out::{say, seconds};
use crate::shell::{cargo, run as run_command};
use crate::{generate, layers, setup, test, tidy};

/// A step: its name and function.
type Step = (&'static str, fn() -> Result<()>);

/// Fast checks come first; the summaries of the tests come last.
const STEPS: [Step; 8] = [
    ("setup", setup::ensure),
    ("format", || run_command(cargo(&["fmt", "--all", "--check"]))),
    ("layers", layers::check),
    ("clippy", clippy),
    ("tidy", tidy::check),
    ("build tests", || run_command(cargo(&["test", "--workspace", "--no-run", "--quiet"]))),
    ("generated files", generate::check),
    ("test", tests),
];

/// Prints nothing after the summaries of the tests: readers look for them at the end of the log.
pub(crate) fn run() -> Result<()> {
    let all = Instant::now();
    for (name, step) in STEPS {
        say(&format!("== {name} (after {})", seconds(all.elapsed())));
        step().with_context(|| format!("verify fails at: {name}"))?;
    }
    Ok(())
}

fn clippy() -> Result<()> {
    run_command(cargo(&[
        "clippy",
        "--workspace",
        "--all-targets",
        "--features=muster/azblob,muster/gcs",
        "--quiet",
        "--",
        "-D",
        "warnings",
    ]))
}

/// In CI no test may be skipped: otherwise some tests might run nowhere.
fn tests() -> Result<()> {
    let in_ci = std::env::var("CI").is_ok_and(|value| value == "true");
    test::run(&test::Args { no_skips: in_ci, arguments: Vec::<OsString>::new() })
}
