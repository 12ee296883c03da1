//! Creates a Python environment with libraries from the package index below the target folder, for test peers written in Python.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Returns the interpreter. `folder` is the caller's `CARGO_TARGET_TMPDIR`; `name` identifies
/// the list of libraries, so it must change with the list.
pub fn python(folder: &str, name: &str, libraries: &[&str]) -> PathBuf {
    crate::scale::require_more_than_basic();
    install(folder, name, libraries)
        .unwrap_or_else(|reason| crate::skipped(&format!("cannot install {name}: {reason}")))
}

fn install(folder: &str, name: &str, libraries: &[&str]) -> Result<PathBuf, String> {
    let folder = Path::new(folder);
    let made = folder.join(name);
    let python = made.join("bin/python");
    // Tests that start together install it once.
    let lock = fs_err::File::create(folder.join(format!("{name}.lock"))).map_err(|error| error.to_string())?;
    lock.file().lock().map_err(|error| error.to_string())?;
    if python.exists() {
        return Ok(python);
    }
    let prefix = format!("{name}-");
    let beside = tempfile::Builder::new().prefix(&prefix).tempdir_in(folder).map_err(|error| error.to_string())?;
    run(Command::new("python3").args(["-m", "venv"]).arg(beside.path()))?;
    let mut install = Command::new(beside.path().join("bin/python"));
    run(install.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]).args(libraries))?;
    fs_err::rename(beside.keep(), &made).map_err(|error| error.to_string())?;
    Ok(python)
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}
