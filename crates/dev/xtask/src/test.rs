//! `cargo xtask test`: runs all tests, at reduced counts.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::{io, thread};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use crate::out::say;
use crate::shell::{cargo, read};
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

/// The test program that runs again without root privileges.
const CLUSTERS: &str = "crates/muster/tests/cluster.rs";
/// The user `nobody`, on every distribution.
const NOBODY: &str = "65534";

const THREADS: &str = "RUST_TEST_THREADS";
/// Cargo runs one test program at a time, which leaves the processors idle while its last tests wait for timers.
const PROGRAMS_AT_ONCE: usize = 3;

pub(crate) fn run(args: &Args) -> Result<()> {
    run_beside(args, || Ok(()))
}

/// `other` runs beside a run of all tests. It starts when they are built, so it may take cargo's lock.
pub(crate) fn run_beside(args: &Args, other: fn() -> Result<()>) -> Result<()> {
    setup::ensure()?;
    let skips = workspace::root().join("target").join(format!("skipped-tests-{}", std::process::id()));
    fs_err::create_dir_all(workspace::root().join("target"))?;
    fs_err::write(&skips, "")?;
    // More than there are processors, since many tests wait for timers of real servers.
    let threads = std::env::var(THREADS)
        .unwrap_or_else(|_| (thread::available_parallelism().map_or(1, usize::from) + 2).to_string());
    let prepare = |mut tests: Command| {
        tests.env(SKIPS, &skips).env(THREADS, &threads);
        tests
    };
    let result = if args.arguments.is_empty() {
        all().and_then(|all| {
            let other = thread::spawn(other);
            let tested = run_all(all.into_iter().map(|(name, tests)| (name, prepare(tests))).collect());
            tested.and(other.join().expect("running a program does not panic"))
        })
    } else {
        watch::run(prepare(chosen(&args.arguments)), io::stdout())
    };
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

/// `cargo test` with the user's arguments.
fn chosen(arguments: &[OsString]) -> Command {
    let mut tests = cargo(&["test", "--no-fail-fast"]);
    let chooses = ["-p", "--package", "--workspace", "--all"];
    if !arguments.iter().any(|argument| chooses.iter().any(|word| argument == word)) {
        tests.arg("--workspace");
    }
    tests.args(arguments);
    tests
}

/// Builds all test programs, and returns them with their names. The slow ones come first, unit tests last.
fn all() -> Result<Vec<(String, Command)>> {
    let messages = read(cargo(&["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]))?;
    let mut programs = Vec::new();
    for message in messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let (Some(program), true) = (message["executable"].as_str(), message["profile"]["test"] == true) else {
            continue;
        };
        let path = |value: &Value| value.as_str().map(PathBuf::from).context("cargo names the files of a test");
        let folder = path(&message["manifest_path"])?.with_file_name("");
        let source = path(&message["target"]["src_path"])?;
        let name = source.strip_prefix(workspace::root())?.display().to_string();
        let tests = || {
            let mut tests = Command::new(program);
            tests.current_dir(&folder).stdin(Stdio::null());
            tests
        };
        if name == CLUSTERS && setup::is_root()? {
            let mut again = tests();
            again.env("MUSTER_TEST_USER", NOBODY);
            programs.push((format!("{name}, as a plain user"), again));
        }
        programs.push((name, tests()));
    }
    programs.sort_by_key(|(name, _)| (!name.starts_with("crates/muster/"), name.contains("/src/"), name.clone()));
    Ok(programs)
}

/// Shows the output of each program when it ends. Continues after failures, so that one run shows them all.
fn run_all(programs: Vec<(String, Command)>) -> Result<()> {
    let waiting = Mutex::new(programs.into_iter());
    let next = || waiting.lock().ok()?.next();
    let run_some = || {
        let mut failures = Vec::new();
        while let Some((name, tests)) = next() {
            say(&format!("Running {name}"));
            let mut output = Vec::new();
            let result = watch::run(tests, &mut output);
            say(&format!("Results of {name}:{}", String::from_utf8_lossy(&output)));
            failures.extend(result.err().map(|error| format!("{name}: {error:#}")));
        }
        failures
    };
    let failures: Vec<String> = thread::scope(|scope| {
        let runners = [(); PROGRAMS_AT_ONCE].map(|()| scope.spawn(run_some));
        runners.into_iter().flat_map(|runner| runner.join().expect("running a program does not panic")).collect()
    });
    if !failures.is_empty() {
        bail!("tests failed:\n  {}", failures.join("\n  "));
    }
    Ok(())
}
