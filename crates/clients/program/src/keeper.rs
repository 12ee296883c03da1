//! Kills a program and deletes its temporary folder if this process dies before it can do that itself.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use muster_sys::session::{Session, announce_id};

use crate::{Process, command};

/// Reads the id of a process group, and then waits for the end of its input.
const SCRIPT: &str = r#"if read -r group; then read -r _; kill -KILL "-$group"; fi; rm -rf -- "$0""#;

/// An idle shell in a session of its own. Dropping this value ends the shell without any effect.
#[derive(Debug)]
pub struct Keeper {
    /// Is dropped first, so that the shell does not see the end of its input.
    _shell: Process,
    _input: io::PipeWriter,
}

impl Keeper {
    /// `program` has to start in a session of its own. Drop the keeper before its process, whose id may be reused after that.
    pub fn start(program: &mut Command, temporary_folder: &Path) -> io::Result<Self> {
        let (reader, input) = io::pipe()?;
        announce_id(program, input.try_clone()?);
        let mut shell = command("/bin/sh", &["-c", SCRIPT]);
        shell.arg(std::path::absolute(temporary_folder)?).stdin(reader).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { _shell: Process::start(Session::default(), shell).map_err(io::Error::other)?, _input: input })
    }
}
