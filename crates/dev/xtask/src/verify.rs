//! `cargo xtask check`, `lint` and `verify`: run lists of checks, and show when each began.

use std::time::Instant;

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;

use crate::out::{say, seconds};
use crate::test::{self, Area};
use crate::{generate, layers, lint, setup, tidy};

/// A step: its name and function.
type Step = (&'static str, fn() -> Result<()>);

/// The tests include `tidy`.
const CHECK: [Step; 4] = [
    ("format", lint::format),
    ("layers", layers::check),
    ("clippy", lint::clippy),
    ("tests", || test::run_areas(&[Area::Basic], false)),
];

/// Fast checks come first.
const LINT: [Step; 9] = [
    ("setup", setup::for_lints),
    ("format", lint::format),
    ("layers", layers::check),
    ("tidy", tidy::check),
    ("shell", lint::shell),
    ("Python", lint::python),
    ("dependencies", lint::dependencies),
    ("clippy", lint::clippy),
    ("generated files and TypeScript", generate::check),
];

pub(crate) fn check() -> Result<()> {
    run_steps(&CHECK)
}

pub(crate) fn lint() -> Result<()> {
    run_steps(&LINT)
}

/// In CI no test may be skipped: otherwise some tests might run nowhere.
pub(crate) fn run() -> Result<()> {
    lint()?;
    test::run_areas(Area::value_variants(), std::env::var("CI").is_ok_and(|value| value == "true"))
}

fn run_steps(steps: &[Step]) -> Result<()> {
    let all = Instant::now();
    for (name, step) in steps {
        say(&format!("== {name} (after {})", seconds(all.elapsed())));
        step().with_context(|| format!("the step `{name}` failed"))?;
    }
    Ok(())
}
