//! Notices when the data of a running service is unmounted or replaced.

use std::time::Duration;

use muster_program::Program;

use super::commands::Job;

const LIMIT: Duration = Duration::from_secs(8);

/// Runs the guard of the node's data whenever the table of mounts has changed.
#[derive(Default)]
pub(super) struct DataWatch {
    /// The table with which the data was last present.
    mounts: Option<Vec<u8>>,
}

impl DataWatch {
    /// A disk that does not answer is no reason to stop, and is asked again.
    pub(super) fn check(&mut self, job: &Job) -> Result<(), String> {
        let mounts = fs_err::read("/proc/self/mountinfo").ok();
        if mounts == self.mounts || !job.data_guard.exists() {
            return Ok(());
        }

        let guard = job.data_guard.to_string_lossy();
        let command = muster_program::command("/bin/sh", &[&guard, "service", &job.service]);
        let Ok(finished) = Program::new(command, LIMIT).run_blocking() else { return Ok(()) };
        if !finished.is_success() {
            return Err(finished.first_error());
        }
        self.mounts = mounts;
        Ok(())
    }
}
