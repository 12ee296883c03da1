//! Builds the tests of a soak, and runs each in its own process.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use muster_dist::Architecture;
use serde_json::Value;
use xtask::linted::with_lints;
use xtask::out::say;
use xtask::setup;
use xtask::shell::{cargo, command, describe, read};
use xtask::soaks::record::Outcome;
use xtask::soaks::{Tests, marked};

use super::{Part, released};
use crate::{bench, dist};

/// The prefixes that `figure` and `skipped` of `muster_testkit` print.
const FIGURE: &str = "figure: ";
const SKIPPED: &str = "cannot run here: ";

#[derive(Clone)]
struct TestProgram {
    /// The folder of the crate and the name of the target, as in `muster/kill`.
    name: String,
    path: PathBuf,
    crate_folder: PathBuf,
}

/// `released` is the commit whose program the tests get besides today's.
pub(super) fn parts(tests: &Tests, released: Option<&str>) -> Result<Vec<Part>> {
    if !tests.packages.is_empty() {
        setup::install(tests.packages)?;
    }
    let marked = tests.marked_for.map(marked::functions).transpose()?;
    let scale = if marked.is_some() { "quick" } else { "full" };
    let mut variables = vec![("MUSTER_TEST_SCALE", PathBuf::from(scale))];
    if tests.uses_release_build() {
        variables.push(("MUSTER_TEST_PROGRAM", todays_program()?));
    }
    if let Some(commit) = released {
        variables.push(("MUSTER_TEST_RELEASED", released::build(commit)?.program));
    }
    for commit in tests.further_releases {
        released::build(commit)?;
    }
    if tests.needs_arm64 {
        variables.push(("MUSTER_TEST_ARM64", dist::cross_build(Architecture::named("arm64")?)?));
    }

    let mut build = with_lints(cargo(&["test", "--no-run", "--message-format=json-render-diagnostics"]));
    build.args(tests.build.split(' '));

    let mut parts = Vec::new();
    for program in read(build)?.lines().filter_map(TestProgram::from_message) {
        for test in program.select(tests.filters, marked.as_deref())? {
            let name = format!("{} {test}", program.name);
            let program = program.clone();
            let variables = variables.clone();
            parts.push(Part { name, run: Box::new(move |figures| program.run(&test, &variables, figures)) });
        }
    }

    // A renamed test must not drop out of its soak unnoticed.
    let filters = tests.filters.iter().copied().take_while(|filter| !filter.starts_with("--"));
    for filter in filters.chain(marked.iter().flatten().map(String::as_str)) {
        let matches = parts.iter().any(|part| part.name.contains(filter));
        ensure!(matches, "no test matches `{filter}`\nhint: correct crates/dev/xtask/src/soaks/list.rs");
    }
    ensure!(!parts.is_empty(), "`cargo test {}` has no tests", tests.build);

    parts.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(parts)
}

/// The release build, unless `MUSTER_TEST_PROGRAM` names another one, such as a debug build.
pub(super) fn todays_program() -> Result<PathBuf> {
    match std::env::var_os("MUSTER_TEST_PROGRAM") {
        Some(program) => Ok(fs_err::canonicalize(program)?),
        None => bench::build(),
    }
}

impl TestProgram {
    /// Returns `None` for messages of cargo about anything else.
    fn from_message(line: &str) -> Option<Self> {
        let message = serde_json::from_str::<Value>(line).ok().filter(|message| message["profile"]["test"] == true)?;
        let crate_folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        let name = format!("{}/{}", crate_folder.file_name()?.display(), message["target"]["name"].as_str()?);
        Some(Self { name, path: message["executable"].as_str()?.into(), crate_folder })
    }

    /// The program inherits the environment.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut program = command(&self.path, arguments);
        program.current_dir(&self.crate_folder).env("CARGO_MANIFEST_DIR", &self.crate_folder);
        program
    }

    /// Tests that only soaks run are marked as ignored.
    fn select(&self, filters: &[&str], marked: Option<&[String]>) -> Result<Vec<String>> {
        let kinds = if marked.is_some() { "--ignored" } else { "--include-ignored" };
        let listed = read(self.command(&[&["--list", kinds], filters].concat()))?;
        let is_selected =
            |test: &&str| marked.is_none_or(|names| names.iter().any(|name| test.rsplit("::").next() == Some(name)));
        Ok(listed
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
            .filter(is_selected)
            .map(str::to_owned)
            .collect())
    }

    fn run(&self, test: &str, variables: &[(&str, PathBuf)], figures: &mut Vec<String>) -> Result<Outcome> {
        let mut program = self.command(&["--include-ignored", "--exact", test]);
        program.envs(variables.iter().cloned());
        watch(program, figures)
    }
}

/// Runs one test, and shows its output.
fn watch(mut test: Command, figures: &mut Vec<String>) -> Result<Outcome> {
    let mut child = test.stdout(Stdio::piped()).spawn().with_context(|| format!("cannot start {}", describe(&test)))?;
    let stdout = child.stdout.take().context("stdout was piped")?;

    let mut has_run = false;
    let mut is_skipped = false;
    for line in BufReader::new(stdout).split(b'\n') {
        let line = line.context("cannot read what the test prints")?;
        let line = String::from_utf8_lossy(&line);
        say(&line);

        // The harness may have written the beginning of the line.
        let found = line.split_once(FIGURE).filter(|(before, _)| before.is_empty() || before.ends_with("... "));
        figures.extend(found.map(|(_, figure)| figure.trim().to_owned()));
        has_run |= line.starts_with("test result: ok. 1 passed");
        if let Some(reason) = line.strip_prefix(SKIPPED) {
            is_skipped = true;
            figures.push(format!("reason {reason}"));
        }
    }

    let status = child.wait().context("cannot wait for the test")?;
    if status.success() && has_run {
        return Ok(Outcome::Passed);
    }
    Ok(if is_skipped { Outcome::CouldNotRun } else { Outcome::Failed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_that_has_run_passes() {
        for (script, outcome) in [
            ("echo 'test result: ok. 1 passed; 0 failed'", Outcome::Passed),
            ("echo 'test result: ok. 0 passed; 0 failed'", Outcome::Failed),
            ("echo 'test result: ok. 1 passed; 0 failed'; exit 101", Outcome::Failed),
            ("echo 'cannot run here: it needs root'; exit 101", Outcome::CouldNotRun),
        ] {
            let lines = "echo 'web-1 configure: its file'; echo 'test kill ... figure: kills 46/50'";
            let test = command("sh", &["-c", &format!("{lines}; {script}")]);
            let mut figures = Vec::new();
            assert_eq!(watch(test, &mut figures).unwrap(), outcome, "{script}");
            assert_eq!(figures[0], "kills 46/50");
            assert_eq!(figures[1..] == ["reason it needs root"], outcome == Outcome::CouldNotRun);
        }
    }
}
