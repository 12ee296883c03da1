//! Runs the linters of Rust, Python and shell scripts, and checks dependencies.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::out::say;
use crate::setup::{DENY, LINTERS};
use crate::shell::{cargo, command, run};
use crate::workspace;

const EXCEPTIONS: &str = ".config/lint-exceptions.txt";

pub(crate) fn format() -> Result<()> {
    run(cargo(&["fmt", "--all", "--check"]))
}

/// Checks the code that the workspace's features hide: the optional storage systems, and the client as its users get it.
pub(crate) fn other_features() -> Result<()> {
    let clippy =
        |arguments: &[&str]| run(cargo(&[&["clippy", "--quiet"], arguments, &["--", "-D", "warnings"]].concat()));
    clippy(&["--package=muster-storage", "--features=azblob,gcs"])?;
    clippy(&["--package=muster-client"])
}

/// A script that names no shell is checked as POSIX sh.
pub(crate) fn shell() -> Result<()> {
    let shellcheck = workspace::root().join("target/tools/usr/bin/shellcheck");
    let shellcheck = if shellcheck.exists() { shellcheck } else { "shellcheck".into() };
    let (named, plain): (Vec<_>, Vec<_>) = scripts("sh", &["sh", "bash"])?.into_iter().partition(|path| {
        let line = first_line(path);
        line.starts_with("#!") || line.contains("shellcheck shell=")
    });
    run_on(command::<&str>(&shellcheck, &[]), &named).and(run_on(command(&shellcheck, &["--shell=sh"]), &plain))
}

pub(crate) fn python() -> Result<()> {
    let files = scripts("py", &["python3"])?;
    run_on(LINTERS.command("ruff", &["check", "--quiet", "--config=.config/ruff.toml"]), &files)?;
    run_on(LINTERS.command("ruff", &["format", "--check", "--config=.config/ruff.toml"]), &files)?;
    // One at a time, since scripts in different folders may have the same name.
    let mut sources = files.into_iter().filter(|path| !path.iter().any(|part| part == "tests"));
    let mypy = ["--strict", "--ignore-missing-imports", "--no-error-summary", "--cache-dir=target/mypy"];
    sources.try_for_each(|path| run_on(LINTERS.command("mypy", &mypy), &[path]))
}

pub(crate) fn dependencies() -> Result<()> {
    run(DENY.command(&["--locked", "--workspace", "check", "licenses", "sources", "bans"]))?;
    if !advisories()? {
        say("advisories NOT checked: their database cannot be downloaded");
    }
    Ok(())
}

/// Fails if a dependency has an advisory. Returns false if their database cannot be downloaded.
pub fn advisories() -> Result<bool> {
    crate::setup::for_advisories()?;
    let fetch = DENY.command(&["fetch", "db"]);
    let mut limited = command("timeout", &["60"]);
    limited.arg(fetch.get_program()).args(fetch.get_args());
    let is_offline = std::env::var("CARGO_NET_OFFLINE").is_ok_and(|value| value == "true");
    if is_offline || !limited.output()?.status.success() {
        return Ok(false);
    }
    run(DENY.command(&["--locked", "--workspace", "check", "advisories"])).map(|()| true)
}

/// Files with this extension, or without any and with one of these interpreters, apart from the exceptions.
fn scripts(extension: &str, interpreters: &[&str]) -> Result<Vec<PathBuf>> {
    let mut files = workspace::files()?;
    let exceptions = fs_err::read_to_string(workspace::root().join(EXCEPTIONS))?;
    for line in exceptions.lines().filter(|line| !line.starts_with('#')) {
        ensure!(files.contains(&line.into()), "{EXCEPTIONS}: `{line}` does not exist; remove the line");
        files.retain(|path| path != Path::new(line));
    }
    let has_interpreter =
        |line: String| line.starts_with("#!") && line.split(['/', ' ']).any(|word| interpreters.contains(&word));
    files.retain(|path| path.extension().map_or_else(|| has_interpreter(first_line(path)), |found| found == extension));
    Ok(files)
}

/// Empty for a file that is not text.
fn first_line(path: &Path) -> String {
    let text = fs_err::read_to_string(workspace::root().join(path)).unwrap_or_default();
    text.lines().next().unwrap_or_default().to_owned()
}

fn run_on(mut linter: Command, files: &[PathBuf]) -> Result<()> {
    linter.args(files);
    if files.is_empty() { Ok(()) } else { run(linter) }
}
