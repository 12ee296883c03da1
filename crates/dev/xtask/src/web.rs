//! Installs the libraries of the web interface, and builds and checks it.

use std::process::Command;

use anyhow::Result;

use crate::shell::{command, run};
use crate::workspace;

/// A command that runs in the folder of the web interface.
pub fn tool(program: &str, arguments: &[&str]) -> Command {
    let mut tool = command(program, arguments);
    tool.current_dir(workspace::root().join("web"));
    tool
}

/// Does nothing if the libraries of this lock file are installed.
pub fn install() -> Result<()> {
    let wanted = fs_err::read(workspace::root().join("web/package-lock.json"))?;
    let installed = workspace::root().join("web/node_modules/.installed-lock");
    if fs_err::read(&installed).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    run(tool("npm", &["ci", "--loglevel=error"]))?;
    Ok(fs_err::write(installed, wanted)?)
}

pub(crate) fn build() -> Result<()> {
    install()?;
    run(tool("node", &["build.js"]))
}

/// Checks types and format, and that a new build equals the committed one.
pub(crate) fn check() -> Result<()> {
    install()?;
    run(tool("npm", &["run", "--silent", "check"]))?;
    run(tool("node", &["build.js", "--check"]))
}
