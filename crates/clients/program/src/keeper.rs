//! Kills a program and deletes its temporary folder if this process dies before it can do that itself.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::Stdio;

use muster_sys::session::Session;

use crate::{Process, command};

/// Reads the id of a process group, and then waits for the end of its input.
const SCRIPT: &str = r#"if read -r group; then read -r _; kill -KILL "-$group"; fi; rm -rf -- "$0""#;

/// An idle shell in a session of its own. Dropping this value ends the shell without any effect.
#[derive(Debug)]
pub struct Keeper {
    /// Is dropped first, so that the shell does not see the end of its input.
    _shell: Process,
    input: io::PipeWriter,
}

impl Keeper {
    pub fn start(temporary_folder: &Path) -> io::Result<Self> {
        let (reader, input) = io::pipe()?;
        let mut shell = command("/bin/sh", &["-c", SCRIPT]);
        shell.arg(std::path::absolute(temporary_folder)?).stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { _shell: Process::start(Session::default(), shell).map_err(io::Error::other)?, input })
    }

    /// Drop the keeper before the process, whose id may be reused after that.
    pub fn watch(&mut self, process: &Process) -> io::Result<()> {
        self.input.write_all(format!("{}\n", process.id()).as_bytes())
    }
}
