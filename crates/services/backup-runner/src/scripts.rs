//! Runs the commands of recipes, and the agent's check of data.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _};
use std::path::Path;

use muster_backup::{Definition, Fault, guard_name};
use muster_cloudinit::host::{DATA_FUNCTIONS, data_place};
use muster_program::{Program, RunError};

use crate::Node;
use crate::files::free_bytes;
use crate::programs::command;

/// The agent writes it.
const GUARD: &str = "/var/lib/muster/apply/require-data.sh";
const LINE_LETTERS_MAX: usize = 500;
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The lines that a program has written to this file, each of limited length.
pub(crate) fn lines_of(mut file: &File) -> io::Result<impl Iterator<Item = String>> {
    file.rewind()?;
    let lines = BufReader::new(file).split(b'\n').map_while(Result::ok);
    Ok(lines.map(|line| String::from_utf8_lossy(&line).trim().to_owned()).filter(|line| !line.is_empty()))
}

pub(crate) fn shortened(line: &str) -> String {
    line.chars().take(LINE_LETTERS_MAX).collect()
}

/// Returns the last line of its output, or the reason for its failure. `fills`: a folder whose disk must not become full.
fn shell(script: &str, variables: &[(&str, &Path)], fills: Option<&Path>) -> io::Result<Result<String, String>> {
    // A daemon that the script starts may keep a pipe open.
    let (output, errors) = (tempfile::tempfile_in("/run")?, tempfile::tempfile_in("/run")?);
    let mut shell = command("/bin/sh");
    shell.args(["-c", script]).envs(variables.iter().copied());
    let program = Program::new(shell, Program::UNLIMITED).in_callers_group();
    let program = program.writing_to(output.try_clone()?, errors.try_clone()?);
    let must_stop = || fills.is_some_and(|folder| is_nearly_full(folder).unwrap_or(true));
    let finished = match (program.stopping_when(must_stop).run_blocking(), fills) {
        (Err(RunError::Stopped), Some(folder)) => {
            // Reports a disk that cannot be measured.
            is_nearly_full(folder)?;
            return Ok(Err(format!("it was ended, since the disk of {} is nearly full", folder.display())));
        }
        (result, _) => result?,
    };

    let last = lines_of(&output)?.last().map(|line| shortened(&line));
    if finished.is_success() {
        return Ok(Ok(last.unwrap_or_default()));
    }
    Ok(Err(lines_of(&errors)?.last().map(|line| shortened(&line)).or(last).unwrap_or_else(|| finished.first_error())))
}

/// A database may be on that disk, and stops if it cannot write.
fn is_nearly_full(folder: &Path) -> io::Result<bool> {
    let found = rustix::fs::statvfs(folder)?;
    let reserve = (found.f_blocks.saturating_mul(found.f_frsize) / 50).min(RESERVE_BYTES_MAX);
    Ok(free_bytes(folder)? <= reserve)
}

impl Node<'_> {
    /// Runs `save` of the data. `run` is the same for all entries that belong together.
    pub(crate) fn save(&self, data: &Definition, folder: &Path, run: &str) -> Result<(), Fault> {
        self.progress(format!("running `save` of {}", data.key));
        let script = data.save.as_deref().unwrap_or("false");
        let variables = [("MUSTER_BACKUP_FOLDER", folder), ("MUSTER_BACKUP_RUN", Path::new(run))];
        let result = shell(script, &variables, Some(folder))?;
        result.map(drop).map_err(|reason| self.failure_of("save", &reason))
    }

    /// `name`: the key of `data` that has the script.
    pub(crate) fn run_script(
        &self,
        data: &Definition,
        name: &str,
        script: &str,
        variables: &[(&str, &Path)],
    ) -> Result<String, Fault> {
        self.progress(format!("running `{name}` of {}", data.key));
        shell(script, variables, None)?.map_err(|reason| self.failure_of(name, &reason))
    }

    fn failure_of(&self, script: &str, reason: &str) -> Fault {
        let remedy = format!("correct the cause on {}, then try again", self.settings.node);
        Fault::new(format!("`{script}` has failed: {reason}"), remedy)
    }

    /// restic would take an empty mount point for the data.
    pub(crate) fn require_data(&self, data: &Definition) -> Result<(), Fault> {
        let remedy = "bring the data back; `muster status` has the cause";
        let guard = self.inside(GUARD);
        let mut checks = Vec::new();
        if data.is_volume {
            checks.extend(data.copy.iter().map(|path| format!("mountpoint {}", muster_types::shell::quote(path))));
        } else if !data.observed.is_empty() {
            checks.push(format!("/bin/sh \"$GUARD\" unconfined {}", guard_name(&data.key)));
        }
        for check in checks {
            shell(&check, &[("GUARD", &guard)], None)?.map_err(|reason| Fault::new(reason, remedy))?;
        }
        Ok(())
    }
}

/// Fails if fstab names a file system for this path that is not mounted.
pub(crate) fn require_mounted(path: &str) -> Result<(), Fault> {
    let script = format!("{DATA_FUNCTIONS}require {}", data_place(path, None, false));
    shell(&script, &[], None)?
        .map(drop)
        .map_err(|_| Fault::new(format!("the disk for {path} is not mounted"), "mount it"))
}
