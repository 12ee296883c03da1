//! `cargo xtask verify`: runs all checks of CI, and shows when each step began.

use std::ffi::OsString;
use std::time::Instant;

use anyhow::{Context as _, Result};

use crate::out::{say, seconds};
use crate::shell::{cargo, command, run as run_command};
use crate::{generate, layers, setup, test, tidy};

/// A step: its name and function.
type Step = (&'static str, fn() -> Result<()>);

/// Fast checks come first; the summaries of the tests come last.
const STEPS: [Step; 7] = [
    ("setup", setup::ensure),
    ("format", || run_command(cargo(&["fmt", "--all", "--check"]))),
    ("layers", layers::check),
    ("tidy", tidy::check),
    ("build tests", || run_command(cargo(&["test", "--workspace", "--no-run", "--quiet"]))),
    ("generated files", generate::check),
    ("tests and clippy", tests),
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

/// Runs at the lowest priority, in the time that tests spend waiting for timers and for each other.
fn clippy() -> Result<()> {
    let lint = cargo(&["clippy", "--workspace", "--all-targets", "--features=muster/azblob,muster/gcs", "--quiet"]);
    let mut nice = command("nice", &["-n", "19"]);
    nice.arg(lint.get_program()).args(lint.get_args()).args(["--", "-D", "warnings"]);
    run_command(nice)
}

/// In CI no test may be skipped: otherwise some tests might run nowhere.
fn tests() -> Result<()> {
    let in_ci = std::env::var("CI").is_ok_and(|value| value == "true");
    test::run_beside(&test::Args { no_skips: in_ci, arguments: Vec::<OsString>::new() }, clippy)
}
