//! `cargo xtask check`, `lint` and `verify`: run lists of checks, and show when each began.

use std::time::Instant;

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;

use crate::out::{say, seconds};
use crate::test::{self, Area};
use crate::{generate, layers, lint, linted, setup, shell, tidy};

/// A step: its name and function.
type Step = (&'static str, fn() -> Result<()>);

const CHECK: [Step; 5] = [
    ("format", lint::format),
    ("layers", layers::check),
    ("tidy", tidy::check),
    ("build and clippy", linted::build_all),
    ("tests", || test::run_areas(&[Area::Basic], false)),
];

/// Each of these uses at most one processor, so they run beside clippy.
const LIGHT_LINTS: [Step; 7] = [
    ("format", lint::format),
    ("layers", layers::check),
    ("tidy", tidy::check),
    ("setup", setup::for_lints),
    ("shell", lint::shell),
    ("Python", lint::python),
    ("dependencies", lint::dependencies),
];

pub(crate) fn check() -> Result<()> {
    run_steps(Instant::now(), &CHECK)
}

pub(crate) fn lint() -> Result<()> {
    let start = Instant::now();
    // A failure is shown at once, since clippy may need some more minutes.
    let light = || run_steps(start, &LIGHT_LINTS).inspect_err(|error| say(&format!("{error:#}")));
    shell::run_both(light, || {
        run_steps(start, &[("build and clippy", linted::build_all), ("other features", lint::other_features)])
    })?;
    run_steps(start, &[("generated files and TypeScript", generate::check)])
}

/// In CI no test may be skipped: otherwise some tests might run nowhere.
pub(crate) fn run() -> Result<()> {
    lint()?;
    test::run_areas(Area::value_variants(), std::env::var("CI").is_ok_and(|value| value == "true"))
}

fn run_steps(start: Instant, steps: &[Step]) -> Result<()> {
    for (name, step) in steps {
        say(&format!("== {name} (after {})", seconds(start.elapsed())));
        step().with_context(|| format!("the step `{name}` failed"))?;
    }
    Ok(())
}
