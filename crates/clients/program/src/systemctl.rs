//! Calls `systemctl`, always with the same environment and with a time limit.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use muster_sys::SEARCH_PATH;

use crate::{Finished, Program, RunError, command};

/// Longer than systemd waits for a unit to stop, unless the unit has a limit of its own.
const LIMIT: Duration = Duration::from_mins(2);

/// The program `systemctl` of a machine.
#[derive(Debug, Clone)]
pub struct Systemctl {
    program: PathBuf,
    limit: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum SystemctlError {
    #[error("`systemctl {verb}` has no result: {reason}")]
    NoResult { verb: String, reason: RunError },
    #[error("`systemctl {verb}` has failed: {reason}")]
    Failed { verb: String, reason: String },
}

impl Default for Systemctl {
    /// That of this machine. Its calls fail if the machine has none.
    fn default() -> Self {
        Self { program: Self::NAME.into(), limit: LIMIT }
    }
}

impl Systemctl {
    /// For messages.
    pub const NAME: &str = "systemctl";
    /// For calls that wait until units have started or stopped, which takes a large database a long time.
    pub const JOB_LIMIT: Duration = Duration::from_hours(2);

    /// That of the system in this folder, if it has one.
    pub fn below(root: &Path) -> Option<Self> {
        let mut paths = SEARCH_PATH.split(':').map(|folder| root.join(folder.trim_start_matches('/')).join(Self::NAME));
        Some(Self { program: paths.find(|path| path.is_file())?, limit: LIMIT })
    }

    pub fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Blocks until it has succeeded, and returns its output.
    pub fn call_blocking(&self, arguments: &[&str]) -> Result<String, SystemctlError> {
        output_of(arguments, self.program(arguments).run_blocking())
    }

    pub async fn call(&self, arguments: &[&str]) -> Result<String, SystemctlError> {
        output_of(arguments, self.program(arguments).run().await)
    }

    /// For questions such as `is-active`, whose exit code is a part of the answer.
    pub fn program(&self, arguments: &[&str]) -> Program<'static> {
        Program::new(self.command(arguments), self.limit)
    }

    /// For a caller with a log and a time limit of its own.
    pub fn command(&self, arguments: &[&str]) -> Command {
        command(&self.program, arguments)
    }
}

fn output_of(arguments: &[&str], result: Result<Finished, RunError>) -> Result<String, SystemctlError> {
    let verb = || arguments.iter().find(|word| !word.starts_with('-')).copied().unwrap_or_default().to_owned();
    match result {
        Ok(finished) if finished.is_success() => Ok(finished.text()),
        Ok(finished) => Err(SystemctlError::Failed { verb: verb(), reason: finished.first_error() }),
        Err(reason) => Err(SystemctlError::NoResult { verb: verb(), reason }),
    }
}
