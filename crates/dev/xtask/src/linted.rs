//! Compiles the workspace with clippy's driver in place of rustc, so that one compilation gives both the lints and the tests.
//!
//! Every task that builds tests does so in this way, since cargo would compile the workspace again for another driver.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, OnceLock};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::out::say;
use crate::shell::{cargo, command, read};

const DRIVER: &str = "clippy-driver";

/// The tests do not need clippy.
static HAS_DRIVER: LazyLock<bool> =
    LazyLock::new(|| command(DRIVER, &["--version"]).output().is_ok_and(|output| output.status.success()));

/// `build` is a command of cargo or nextest.
pub fn with_lints(mut build: Command) -> Command {
    if *HAS_DRIVER {
        build.env("RUSTC_WORKSPACE_WRAPPER", DRIVER);
    }
    build
}

/// Builds all code, and fails if there is a warning. Cargo repeats the warnings of what is built already.
pub(crate) fn build_all() -> Result<()> {
    ensure!(*HAS_DRIVER, "clippy is not installed\nhint: run `rustup component add clippy`");
    let mut build = with_lints(cargo(&["build", "--workspace", "--quiet", "--keep-going", "--message-format=json"]));
    // `--all-targets` would compile libraries without unit tests a second time, as benchmarks.
    build.args(["--lib", "--bins", "--tests", "--examples"]);
    let mut child = build.stdout(Stdio::piped()).spawn().context("cannot start cargo")?;

    let mut findings = Vec::new();
    for line in BufReader::new(child.stdout.take().context("stdout was piped")?).lines() {
        // A library is compiled with and without its tests, and gives most findings twice.
        if let Some(text) = finding(&line?).filter(|text| !findings.contains(text)) {
            say(&text);
            findings.push(text);
        }
    }
    ensure!(child.wait()?.success(), "the build has failed");
    ensure!(findings.is_empty(), "the build has warnings");
    Ok(())
}

/// The program as the tests build it, which avoids another build: building one of its tests is sufficient.
pub(crate) fn program() -> Result<&'static Path> {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    if let Some(program) = PROGRAM.get() {
        return Ok(program);
    }
    let built = build_program()?;
    Ok(PROGRAM.get_or_init(|| built))
}

fn build_program() -> Result<PathBuf> {
    let one_test = ["test", "--workspace", "--test", "cluster", "--no-run", "--quiet"];
    let messages = read(with_lints(cargo(&[&one_test[..], &["--message-format=json-render-diagnostics"]].concat())))?;
    let is_muster = |message: &Value| {
        message["reason"] == "compiler-artifact"
            && message["target"]["name"] == "muster"
            && message["target"]["kind"][0] == "bin"
            && message["profile"]["test"] == false
    };
    let messages = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let program = messages.filter(is_muster).find_map(|message| message["executable"].as_str().map(PathBuf::from));
    program.context("cargo did not build `muster`: it does so for the tests in crates/muster/tests")
}

/// The text of a warning or an error, if this message of cargo is one.
fn finding(line: &str) -> Option<String> {
    let message: Value = serde_json::from_str(line).ok()?;
    let is_finding = ["warning", "error"].iter().any(|level| message["message"]["level"] == *level);
    message["message"]["rendered"].as_str().filter(|_| is_finding).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_findings_and_artifacts_are_not() {
        let warning = r#"{"reason":"compiler-message","message":{"level":"warning","rendered":"unused"}}"#;
        assert_eq!(finding(warning).as_deref(), Some("unused"));
        assert_eq!(finding(r#"{"reason":"compiler-artifact","fresh":true}"#), None);
    }
}
