//! Starts the node's programs with one environment.

use std::io;
use std::process::{Command, Stdio};

use muster_program::{Finished, Program};

const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The same for the timer and the owner.
pub(crate) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", SEARCH_PATH).env("HOME", "/root").current_dir("/").stdin(Stdio::null());
    command
}

/// Runs a program whose time depends on the size of the data. It ends together with this program.
pub(crate) fn run(command: Command) -> io::Result<Finished> {
    Ok(Program::new(command, Program::UNLIMITED).in_callers_group().run_blocking()?)
}
