//! Runs reload steps, and notes the units and processes that they start.

use std::path::Path;
use std::process::Command;

use async_trait::async_trait;
use muster_cloudinit::Reload;
use muster_cloudinit::host;
use muster_program::Output;

use crate::apply::journal::StepDetails;
use crate::apply::shell::{self, SHELL};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Applied, Context, Machine, StepError, services, systemd};
use crate::apply::subprocess;

/// The name with which the shell starts its error messages.
const SCRIPT: &str = "reload";
/// Has the id of the step. Daemons inherit it, and are found by it when their reload has left.
const STEP_VARIABLE: &str = "MUSTER_STEP";

#[async_trait]
impl Applies for Reload {
    fn observe(&self, _: &Machine, _: Option<&StepDetails>) -> Observation {
        Ok(Vec::new())
    }

    fn forecast(&self, _: &Machine) -> Forecast {
        Forecast::default()
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        let ledger = Ledger::on(machine);
        let key = record_key(context.step.id.as_str());
        // Only the first successful run is examined, which saves later ones two calls of systemd.
        let is_first = machine.has_systemd() && ledger.record::<Vec<String>>(&key)?.is_none();
        let before = if is_first { systemd::active_units(machine).ok() } else { None };

        let of_sshd = (self.text == host::SSHD_RELOAD_STEP).then(|| host::script(host::RELOAD_SSHD_UNIT));
        let output = run_script(context, of_sshd.as_ref().unwrap_or(&self.text)).await?;

        if let Some(before) = before
            && let Ok(now) = systemd::active_units(machine)
        {
            // Logins and the boot start units at the same time.
            let is_candidate = |unit: &&String| {
                self.text.contains(unit.split(['.', '@']).next().unwrap_or(unit))
                    || !unit.contains('@') && !unit.starts_with("systemd-") && !services::is_starting(machine)
            };
            ledger.put_record(&key, &now.difference(&before).filter(is_candidate).collect::<Vec<_>>())?;
        }
        Ok(Applied { changed: true, output: Some(output), ..Applied::default() })
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "write_files: [{path: /srv/conf, content: one}], reload: [{name: app, files: [/srv/conf], command: sh load}]",
                "write_files: [{path: /srv/conf, content: two}], reload: [{name: app, files: [/srv/conf], command: sh load}]",
            ],
            setup: "echo 'cat srv/* > loaded; true' > load; touch loaded",
            existing: "echo theirs > srv/conf; sh load",
            by_hand: "echo edited > srv/conf; sh load",
            probe: "cat loaded",
            shows: ["one", "two"],
            kept: &["reload:app"],
        }
    }
}

/// Runs shell text of a step, which starts in the node's root.
pub(super) async fn run_script(context: &mut Context<'_>, text: &str) -> Result<Output, StepError> {
    let command = script_command(context.machine, context.scratch, context.step.id.as_str(), text)?;
    match subprocess::run_to_end(context, command).await? {
        (0, output) => Ok(output),
        (code, _) => Err(StepError::Command { code }),
    }
}

pub(in crate::apply) fn script_command(
    machine: &Machine,
    scratch: &Path,
    step: &str,
    text: &str,
) -> Result<Command, StepError> {
    // The script is passed in a file, because other users can see arguments.
    let path = scratch.join(SCRIPT);
    let script = format!("cd {}; unset OLDPWD\n{text}\n", shell::quote(machine.root()));
    shell::write_private(&path, &script).map_err(StepError::write(&path))?;
    let mut command = subprocess::command(Path::new(SHELL), &[SCRIPT]);
    command.current_dir(scratch).env(STEP_VARIABLE, step);
    shell::login(&mut command, machine.node(), scratch);
    Ok(command)
}

/// The units that became active during the first run of this step.
pub(in crate::apply) fn started_units(machine: &Machine, step: &str) -> Vec<String> {
    Ledger::on(machine).record(&record_key(step)).ok().flatten().unwrap_or_default()
}

/// Whether a process that this step has started is still running.
pub(in crate::apply) fn has_processes(machine: &Machine, step: &str) -> bool {
    let wanted = format!("{STEP_VARIABLE}={step}");
    let processes = fs_err::read_dir(machine.inside("/proc")).into_iter().flatten().flatten();
    let mut environments = processes.filter_map(|process| fs_err::read(process.path().join("environ")).ok());
    environments.any(|variables| variables.split(|byte| *byte == 0).any(|variable| variable == wanted.as_bytes()))
}

fn record_key(step: &str) -> String {
    format!("units of {step}")
}
