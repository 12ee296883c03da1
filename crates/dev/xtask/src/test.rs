//! `cargo xtask test`: runs all tests, at reduced counts.

use std::ffi::OsString;

use anyhow::{Result, bail};

use crate::out::say;
use crate::shell::cargo;
use crate::{setup, watch, workspace};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Fail if a test cannot run on this machine, instead of only counting it
    #[arg(long)]
    pub(crate) no_skips: bool,
    /// Arguments for `cargo test`, such as `-p muster-doc` or `-- name`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
    pub(crate) arguments: Vec<OsString>,
}

/// Where skipped tests are reported; see `muster_testkit::skipped`.
const SKIPS: &str = "MUSTER_TEST_SKIPS";

/// Tests that run again without root privileges. Includes the workspace, since otherwise it would be rebuilt with other features.
const SPINE: [&str; 4] = ["test", "--workspace", "--test", "cluster"];
/// The user `nobody`, on every distribution.
const NOBODY: &str = "65534";

const THREADS: &str = "RUST_TEST_THREADS";

/// More than there are processors, since many tests wait for timers of real servers.
fn default_threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from) + 4
}

pub(crate) fn run(args: &Args) -> Result<()> {
    setup::ensure()?;
    let skips = workspace::root().join("target").join(format!("skipped-tests-{}", std::process::id()));
    fs_err::create_dir_all(workspace::root().join("target"))?;
    fs_err::write(&skips, "")?;
    // After half an hour, the user wants to see all failures.
    let mut arguments: Vec<OsString> = vec!["test".into(), "--no-fail-fast".into()];
    let chooses = ["-p", "--package", "--workspace", "--all"];
    if !args.arguments.iter().any(|argument| chooses.iter().any(|word| argument == word)) {
        arguments.push("--workspace".into());
    }
    arguments.extend(args.arguments.iter().cloned());
    let threads = std::env::var(THREADS).unwrap_or_else(|_| default_threads().to_string());
    let mut tests = cargo(&arguments);
    tests.env(SKIPS, &skips).env(THREADS, &threads);
    let mut result = watch::run(tests);
    if result.is_ok() && args.arguments.is_empty() && setup::is_root()? {
        say("the same clusters, as a plain user");
        let mut tests = cargo(&SPINE.map(OsString::from));
        tests.env(SKIPS, &skips).env(THREADS, &threads).env("MUSTER_TEST_USER", NOBODY);
        result = watch::run(tests);
    }
    let skipped = fs_err::read_to_string(&skips)?;
    fs_err::remove_file(&skips)?;
    result?;
    let number = skipped.lines().count();
    if number > 0 {
        say(&format!("{skipped}{number} tests could not run on this machine"));
        if args.no_skips {
            bail!("{number} tests were skipped, which is not allowed here");
        }
    }
    Ok(())
}
