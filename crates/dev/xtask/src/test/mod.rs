//! `cargo xtask test`: installs what the selected tests need, and runs them with cargo-nextest.

mod areas;
mod huge_pages;
mod report;

use std::ffi::OsString;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum as _;
use serde_json::Value;

pub(crate) use self::areas::Area;
use self::huge_pages::HugePages;
use self::report::Report;
use crate::linted::with_lints;
use crate::out::say;
use crate::setup::{self, RaisedLimits};
use crate::shell::{self, cargo, command};
use crate::workspace;

#[derive(Debug, clap::Args)]
#[command(after_help = help())]
pub(crate) struct Args {
    /// Fail if a test cannot run on this machine, instead of only counting it
    #[arg(long)]
    no_skips: bool,
    /// An area, or arguments of `cargo test`, such as `-p muster-doc` or `-- name`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENT")]
    arguments: Vec<OsString>,
}

/// Tests that run a second time with another setting. Their profile in `.config/nextest.toml` selects them.
struct Repetition {
    profile: &'static str,
    area: Area,
    variable: (&'static str, &'static str),
    is_possible: fn() -> bool,
}

const REPETITIONS: [Repetition; 2] = [
    Repetition { profile: "nobody", area: Area::Nodes, variable: ("MUSTER_TEST_USER", "65534"), is_possible: has_root },
    Repetition {
        profile: "conda",
        area: Area::Data,
        variable: ("MUSTER_TEST_SERVERS", "conda"),
        is_possible: setup::has_minio,
    },
];

/// Arguments of `cargo test` with which no test of an area runs.
const RUN_NOTHING: [&str; 3] = ["--no-run", "--list", "--doc"];

/// Exit codes of nextest.
const TESTS_FAILED: i32 = 100;
const ARGUMENTS_REFUSED: [i32; 2] = [2, 96];

pub(crate) fn run(args: &Args) -> Result<()> {
    // After `--`, which clap removes, the name of an area is a part of the names of tests.
    let is_name = std::env::args_os().any(|argument| argument == "--");
    match args.arguments.as_slice() {
        [] => run_areas(Area::value_variants(), args.no_skips),
        [word] if !is_name && let Ok(area) = Area::from_str(&word.to_string_lossy(), false) => {
            run_areas(&[area], args.no_skips)
        }
        arguments => run_chosen(arguments, args.no_skips),
    }
}

/// The area `basic` runs first and by itself, before anything is installed for the others: so a full run proves that it needs
/// nothing of theirs.
pub(crate) fn run_areas(areas: &[Area], no_skips: bool) -> Result<()> {
    let mut report = Report::default();
    if areas.contains(&Area::Basic) {
        setup::for_tests(&[Area::Basic])?;
        let mut tests = runner("basic");
        tests.args(["--workspace", "-E", &areas::filter(|rule| rule.area == Area::Basic)]);
        tests.env("MUSTER_TEST_BASIC", "1");
        record(tests, "basic", &mut report)?;
    }

    let others: Vec<Area> = areas.iter().copied().filter(|area| *area != Area::Basic).collect();
    if !others.is_empty() {
        run_together(&others, &mut report)?;
    }
    report.conclude(no_skips)
}

fn run_together(areas: &[Area], report: &mut Report) -> Result<()> {
    setup::for_tests(areas)?;
    let _limits = RaisedLimits::for_areas(areas)?;
    let _pages = HugePages::keep_program()?;
    let has_root = has_root();
    if !has_root {
        let left_out = areas::filter(|rule| areas.contains(&rule.area) && rule.needs_root);
        let tests = list(&["--workspace", "-E", &left_out].map(OsString::from))?;
        for (program, name) in tests.context("nextest cannot list the tests")? {
            report.add_not_run(&format!("{program} {name}"), "it needs root with CAP_SYS_ADMIN");
        }
    }
    for again in REPETITIONS.iter().filter(|again| areas.contains(&again.area) && (again.is_possible)()) {
        let mut tests = runner(again.profile);
        tests.arg("--workspace").envs([again.variable]);
        record(tests, again.profile, report)?;
    }
    let mut tests = runner("default");
    let filter = areas::filter(|rule| areas.contains(&rule.area) && (has_root || !rule.needs_root));
    tests.args(["--workspace", "-E", &filter]);
    record(tests, "default", report)
}

fn run_chosen(arguments: &[OsString], no_skips: bool) -> Result<()> {
    let chooses = ["-p", "--package", "--workspace", "--all"];
    let mut arguments = arguments.to_vec();
    if !arguments.iter().any(|argument| chooses.iter().any(|word| argument == word)) {
        arguments.insert(0, "--workspace".into());
    }
    setup::for_tests(&[Area::Basic])?;
    let listed = list(&arguments)?;
    if let ([all, word], Some([])) = (arguments.as_slice(), listed.as_deref())
        && all == "--workspace"
        && !word.as_encoded_bytes().starts_with(b"-")
    {
        bail!("`{}` is neither an area nor a part of the name of a test\n{}", word.display(), help());
    }
    let tests = match &listed {
        Some(tests) => Some(tests.clone()),
        None if arguments.iter().any(|argument| RUN_NOTHING.iter().any(|word| argument == word)) => Some(Vec::new()),
        None => list(&choosing_programs(&arguments))?,
    };
    let mut areas = Area::value_variants().to_vec();
    if let Some(tests) = tests {
        areas.retain(|area| tests.iter().any(|(program, name)| areas::area_of(program, name) == *area));
    }
    setup::for_tests(&areas)?;
    let _limits = RaisedLimits::for_areas(&areas)?;
    // Without their output, the report could not tell why tests have failed.
    if listed.is_none() || arguments.iter().any(|argument| argument == "--nocapture") {
        say("these arguments need `cargo test`, where a test that cannot run counts as failed");
        let mut tests = with_lints(cargo(&["test", "--no-fail-fast"]));
        tests.args(arguments);
        return shell::run(tests);
    }
    let (mut tests, mut report) = (runner("default"), Report::default());
    tests.args(arguments);
    record(tests, "default", &mut report)?;
    report.conclude(no_skips)
}

/// Those of the arguments that choose packages, their features and test programs.
fn choosing_programs(arguments: &[OsString]) -> Vec<OsString> {
    let mut chosen = Vec::new();
    let mut rest = arguments.iter().take_while(|argument| *argument != "--");
    while let Some(argument) = rest.next() {
        match argument.to_str().unwrap_or_default() {
            "-p" | "--package" | "--exclude" | "--test" | "--bin" | "--features" | "-F" => {
                chosen.extend([argument].into_iter().chain(rest.next()).cloned());
            }
            "--workspace" | "--all" | "--lib" | "--bins" | "--tests" | "--release" => chosen.push(argument.clone()),
            _ => {}
        }
    }
    chosen
}

/// Builds the selected tests, and returns their programs and names. `None` if nextest does not know the arguments.
fn list(arguments: &[OsString]) -> Result<Option<Vec<(String, String)>>> {
    let mut list = with_lints(setup::NEXTEST.command(&["list", "--message-format=json"]));
    let output = list.args(arguments).stderr(Stdio::inherit()).output().context("cannot start nextest")?;
    if output.status.code().is_some_and(|code| ARGUMENTS_REFUSED.contains(&code)) {
        return Ok(None);
    }
    ensure!(output.status.success(), "cannot build and list the tests");
    let listed: Value = serde_json::from_slice(&output.stdout).context("cannot read the list of tests")?;
    let mut tests = Vec::new();
    for (program, suite) in listed["rust-suites"].as_object().context("the list of tests has no programs")? {
        let cases = suite["testcases"].as_object().into_iter().flatten();
        let selected = cases.filter(|(_, case)| case["filter-match"]["status"] == "matches");
        tests.extend(selected.map(|(name, _)| (program.clone(), name.clone())));
    }
    Ok(Some(tests))
}

fn runner(profile: &str) -> Command {
    // More than there are processors, since many tests wait for timers of real servers.
    let usual = std::thread::available_parallelism().map_or(1, usize::from) + 7;
    let threads = ["NEXTEST_TEST_THREADS", "RUST_TEST_THREADS"].iter().find_map(|name| std::env::var(name).ok());
    let mut tests = with_lints(setup::NEXTEST.command(&["run", "--no-tests=warn", "--profile", profile]));
    tests.env("NEXTEST_TEST_THREADS", threads.unwrap_or_else(|| usual.to_string()));
    // Python would compile the libraries of the tests again at each start.
    tests.env_remove("PYTHONDONTWRITEBYTECODE");
    tests
}

fn record(mut tests: Command, profile: &str, report: &mut Report) -> Result<()> {
    let junit = workspace::root().join(format!("target/nextest/{profile}/junit.xml"));
    if junit.exists() {
        fs_err::remove_file(&junit)?;
    }
    let status = tests.status().context("cannot start nextest")?;
    ensure!(status.success() || status.code() == Some(TESTS_FAILED), "nextest ended with {status}");
    let label = if profile == "default" { String::new() } else { format!(" ({profile})") };
    let problems = report.problems();
    report.add(&fs_err::read_to_string(junit)?, &label)?;
    ensure!(status.success() || report.problems() > problems, "nextest was interrupted");
    Ok(())
}

/// Root in a container usually may not create namespaces.
fn has_root() -> bool {
    command("unshare", &["--net", "true"]).output().is_ok_and(|output| output.status.success())
}

fn help() -> String {
    let areas = Area::value_variants().iter().filter_map(Area::to_possible_value);
    let lines = areas.map(|area| format!("  {:12}{}", area.get_name(), area.get_help().cloned().unwrap_or_default()));
    format!("Areas:\n{}", lines.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_that_nextest_refuses_do_not_widen_the_choice_of_programs() {
        let given = ["-q", "-p", "muster-doc", "-j", "1", "--lib", "--", "--test", "x"].map(OsString::from);
        assert_eq!(choosing_programs(&given), ["-p", "muster-doc", "--lib"]);
    }
}
