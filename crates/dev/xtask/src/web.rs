//! Installs the libraries of the web interface, and builds and checks it.

use std::process::Command;

use anyhow::Result;

use crate::shell::{command, run};
use crate::workspace;

const LOCK: &str = "web/package-lock.json";
const INSTALLED_LOCK: &str = "web/node_modules/.installed-lock";

/// A command that runs in the folder of the web interface.
pub fn tool(program: &str, arguments: &[&str]) -> Command {
    let mut tool = command(program, arguments);
    tool.current_dir(workspace::root().join("web"));
    tool
}

/// Whether the libraries of this lock file are installed.
pub(crate) fn is_installed() -> bool {
    let [wanted, installed] = [LOCK, INSTALLED_LOCK].map(|path| fs_err::read(workspace::root().join(path)).ok());
    installed.is_some() && installed == wanted
}

pub fn install() -> Result<()> {
    if !is_installed() {
        run(tool("npm", &["ci", "--loglevel=error"]))?;
        fs_err::copy(workspace::root().join(LOCK), workspace::root().join(INSTALLED_LOCK))?;
    }
    Ok(())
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
