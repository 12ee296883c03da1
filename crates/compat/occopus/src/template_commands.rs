//! Runs the commands that templates name with `cmd`, and saves their outputs.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Reporter;
use muster_cluster::context::LocalCommands;
use muster_cluster::state::template_outputs::TemplateOutputs;
use muster_files::local_commands::output;
use muster_occopus_compile::Commands;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

#[derive(Default, Serialize, Deserialize)]
struct Kept {
    version: u32,
    outputs: BTreeMap<String, String>,
}

/// Saved outputs of `cmd` in templates. Each command runs once, so that nodes get the same values in every run.
#[derive(Debug)]
pub(crate) struct Remembered {
    place: TemplateOutputs,
    reporter: Arc<dyn Reporter>,
    /// `None`: read-only, run nothing.
    running: Option<LocalCommands>,
    outputs: Mutex<BTreeMap<String, String>>,
}

impl Remembered {
    pub(crate) fn open(
        place: TemplateOutputs,
        running: Option<LocalCommands>,
        reporter: Arc<dyn Reporter>,
    ) -> Result<Self, Failure> {
        let kept: Kept = match place.read()? {
            Some(text) => serde_json::from_slice(&text).map_err(|error| {
                let hint = "remove the file to run the commands again";
                Failure::new(format!("{place} cannot be read: {error}"), hint, ExitStatus::FAILED)
            })?,
            None => Kept::default(),
        };
        Ok(Self { place, reporter, running, outputs: Mutex::new(kept.outputs) })
    }
}

impl Commands for Remembered {
    fn output(&self, command: &str) -> Option<Result<String, String>> {
        // Locked while the command runs: nodes are rendered in parallel, and one run is enough for all.
        let mut outputs = self.outputs.lock();
        if let Some(output) = outputs.get(command) {
            return Some(Ok(output.clone()));
        }
        if self.running? == LocalCommands::Denied {
            let reason = "commands are not run for files uploaded by a remote client; build it once on this machine";
            return Some(Err(reason.to_owned()));
        }
        self.reporter.notice(&format!("Running a command for a template: {command}"));
        let output = match output(&command.split_whitespace().collect::<Vec<_>>(), None) {
            Ok(output) => output,
            Err(reason) => return Some(Err(reason)),
        };
        outputs.insert(command.to_owned(), output.clone());
        let kept = Kept { version: VERSION, outputs: outputs.clone() };
        let written = serde_json::to_vec_pretty(&kept).map_err(std::io::Error::from);
        let written = written.and_then(|text| self.place.write(&text));
        Some(written.map(|()| output).map_err(|error| format!("cannot save its output: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_runs_once_and_only_if_allowed() {
        let folder = tempfile::tempdir().unwrap();
        let open = |running| {
            Remembered::open(
                TemplateOutputs::File(folder.path().join("commands.json")),
                running,
                Arc::new(muster_console::output::Printer::new(muster_console::output::Format::Text)),
            )
            .unwrap()
        };
        let command = format!("mktemp -p {}", folder.path().display());
        assert_eq!(open(None).output(&command), None, "read-only access runs nothing");
        assert!(matches!(open(Some(LocalCommands::Denied)).output(&command), Some(Err(_))));
        let first = open(Some(LocalCommands::Allowed)).output(&command);
        assert!(matches!(first, Some(Ok(_))), "{first:?}");
        for running in [None, Some(LocalCommands::Denied), Some(LocalCommands::Allowed)] {
            assert_eq!(open(running).output(&command), first);
        }
    }
}
