//! Builds the program of an earlier commit, once, and keeps it below `target/released`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use xtask::out::say;
use xtask::shell::{cargo, command, executable, read, run};
use xtask::workspace;

/// The program of an earlier commit.
#[derive(Clone)]
pub(super) struct Released {
    /// The short id.
    pub(super) commit: String,
    pub(super) program: PathBuf,
}

/// `commit` is anything that git accepts as the name of one.
pub(super) fn build(commit: &str) -> Result<Released> {
    let revision = format!("{commit}^{{commit}}");
    let id = read(command("git", &["rev-parse", "--verify", "--short=10", &revision]))
        .with_context(|| format!("the history contains no commit `{commit}`; a shallow clone lacks earlier ones"))?;
    let commit = id.trim().to_owned();
    let folder = workspace::root().join("target/released").join(&commit);
    let program = folder.join("muster");
    // A debug build reads its built-in recipes from the source, which is therefore kept.
    let source = folder.join("source");
    if program.exists() && source.exists() {
        return Ok(Released { commit, program });
    }
    say(&format!("building the program of commit {commit}, which is then kept in {}", folder.display()));
    fs_err::create_dir_all(&folder)?;
    let source_path = source.to_str().context("the path of the workspace is not UTF-8")?;
    if !source.exists() {
        // `--force`: `cargo clean` removes a worktree without telling git.
        run(command("git", &["worktree", "add", "--quiet", "--force", "--detach", source_path, &commit]))?;
    }
    let built = folder.join("build");
    // Cargo runs in today's workspace: in the worktree it would read the settings of both, and use each flag twice.
    let mut cargo = cargo(&["build", "--locked", "--workspace", "--bin", "muster"]);
    cargo.arg("--message-format=json-render-diagnostics").arg("--manifest-path").arg(source.join("Cargo.toml"));
    cargo.arg("--target-dir").arg(&built);
    let executable = executable(cargo, "muster")?;
    // Under its final name only when it is complete.
    let copy = folder.join("muster.new");
    fs_err::copy(executable, &copy)?;
    fs_err::rename(copy, &program)?;
    // Several gigabytes that nothing needs any more.
    fs_err::remove_dir_all(built)?;
    Ok(Released { commit, program })
}
