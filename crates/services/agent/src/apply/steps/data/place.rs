//! Examines paths of data with the shell functions that guards and plans use too, and describes the results.

use std::path::Path;
use std::time::Duration;

use muster_api::data::{DataProblem, DataState};
use muster_cloudinit::host::{DATA_FUNCTIONS, data_place};
use muster_program::{Finished, Program};
use muster_types::PlaceIdentity;
use muster_types::shell::quote;

use crate::apply::shell::SHELL;
use crate::apply::steps::context::Machine;
use crate::apply::subprocess;

/// After this time, a script that waits for a disk is killed, if the kernel allows that.
pub(super) const SCRIPT_SECONDS: u64 = 100;

/// One path of declared data.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) key: String,
    pub(super) path: String,
    pub(super) recorded: Option<PlaceIdentity>,
    pub(super) needs_folder: bool,
}

pub(super) struct Finding {
    pub(super) state: DataState,
    /// If a mount is missing, this has its mount point.
    pub(super) identity: PlaceIdentity,
    /// What is mounted, or else what fstab names.
    source: String,
}

/// Blocks until the commands have ended. Returns their output, or `None` if they fail.
pub(super) fn run(machine: &Machine, commands: &str) -> Option<String> {
    let mut command = subprocess::command(Path::new(SHELL), &["-c", &format!("{DATA_FUNCTIONS}{commands}")]);
    command.current_dir(machine.root());
    // A mount may start a daemon.
    let program = Program::new(command, Duration::from_secs(SCRIPT_SECONDS)).leaving_background();
    program.run_blocking().ok().filter(Finished::is_success).map(|finished| finished.text())
}

impl Place {
    /// The command that calls one of the shell functions for it.
    pub(super) fn call(&self, function: &str) -> String {
        format!("{function} {}", data_place(&self.path, self.recorded.as_ref(), self.needs_folder))
    }

    pub(super) fn examine(&self, machine: &Machine) -> Finding {
        run(machine, &self.call("report")).and_then(|line| Finding::parse(&line)).unwrap_or_else(Finding::unknown)
    }

    /// The same, after mounting its disk if that is attached.
    pub(super) fn mount(&self, machine: &Machine) -> Finding {
        let found = self.examine(machine);
        if !matches!(found.state, DataState::Unmounted | DataState::Different) {
            return found;
        }
        run(machine, &self.call("mount_recorded"));
        self.examine(machine)
    }

    pub(super) fn has_files(&self, machine: &Machine) -> bool {
        run(machine, &format!("find -H {} ! -type d | head -n 1", quote(&self.path))).is_some_and(|it| !it.is_empty())
    }

    /// `None` if the data is present.
    pub(super) fn problem(&self, machine: &Machine, found: &Finding) -> Option<DataProblem> {
        let Finding { state, identity: PlaceIdentity { mount, .. }, source } = found;
        let accept = format!("if you have moved the data, run `muster node accept-data {}`", machine.node());
        let (cause, remedy) = match state {
            DataState::Present => return None,
            DataState::Detached => (
                format!("is absent: its disk {source} is missing, so {mount} is not mounted"),
                "attach the disk, then run `muster up`".to_owned(),
            ),
            DataState::Unmounted if source.is_empty() => {
                (format!("is absent: nothing is mounted at {mount}"), format!("mount its disk there; {accept}"))
            }
            DataState::Unmounted => {
                (format!("is absent: {source} is not mounted at {mount}"), "mount it, then run `muster up`".to_owned())
            }
            DataState::Deleted => (
                "is absent: the folder is missing, or cannot be read".to_owned(),
                "restore the folder, then run `muster up`".to_owned(),
            ),
            DataState::Different => {
                let disk = if source.is_empty() { "the system disk" } else { source };
                (
                    format!("is different: {disk} is not the file system on which it was recorded"),
                    format!("bring back its disk; {accept}"),
                )
            }
            DataState::Unreadable => (
                format!("is absent: its disk {source} at {mount} cannot be read"),
                "repair or attach the disk and mount it anew, then run `muster up`".to_owned(),
            ),
            DataState::Unknown => (
                "cannot be examined: a disk of the node's data does not answer".to_owned(),
                "look for a hung disk or file server in the kernel's log".to_owned(),
            ),
        };
        let cause = format!("the data in {} {cause}", self.path);
        Some(DataProblem { key: self.key.clone(), path: self.path.clone(), state: *state, cause, remedy })
    }
}

impl Finding {
    pub(super) fn unknown() -> Self {
        Self { state: DataState::Unknown, identity: PlaceIdentity::default(), source: String::new() }
    }

    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<&str> = line.trim_end_matches('\n').split(' ').collect();
        let [state, is_folder, uuid, source, mount] = fields[..] else { return None };
        let has_folder = is_folder == "true" && !mount.is_empty();
        Some(Self {
            state: serde_json::from_value(state.into()).ok()?,
            identity: PlaceIdentity { mount: mount.to_owned(), uuid: uuid.to_owned(), has_folder },
            source: source.to_owned(),
        })
    }
}
