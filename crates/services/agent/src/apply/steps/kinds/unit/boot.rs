//! Decides whether a unit starts at boot, and changes that. `systemctl enable` ignores a unit without `[Install]`, and
//! `systemctl disable` deletes a unit file that is a link.

use muster_types::host_facts::UNIT_FOLDERS;

use crate::apply::steps::systemd::{self, Status};
use crate::apply::steps::{Context, Machine, StepError};

const UNIT_FILES: &str = "/etc/systemd/system";
/// It starts the units that do not say what should start them.
const TARGET: &str = "multi-user.target";

/// Whether a boot would leave the unit stopped.
pub(super) fn is_left_out(machine: &Machine, status: &Status) -> bool {
    match status.file_state.as_str() {
        "disabled" | "enabled-runtime" => true,
        "static" | "linked" | "linked-runtime" => !status.live.is_pulled_in && !has_trigger(machine, &status.id),
        _ => false,
    }
}

/// systemd knows nothing of a timer, socket or path that it has not loaded yet.
fn has_trigger(machine: &Machine, id: &str) -> bool {
    let Some(stem) = id.strip_suffix(".service") else { return false };
    let names = ["timer", "socket", "path"].map(|suffix| format!("{stem}.{suffix}"));
    UNIT_FOLDERS.iter().any(|folder| names.iter().any(|name| machine.inside(folder).join(name).exists()))
}

pub(super) async fn enable(context: &mut Context<'_>, id: &str) -> Result<(), StepError> {
    systemd::order(context, &["--quiet", "enable", "--", id]).await?;
    if is_left_out(context.machine, &systemd::status(context.machine, id)?) {
        systemd::order(context, &["--quiet", "add-wants", "--", TARGET, id]).await?;
    }
    Ok(())
}

/// Blocks until systemd has noticed the change.
pub(in crate::apply) fn disable(machine: &Machine, id: &str) -> Result<(), StepError> {
    let folder = machine.inside(UNIT_FILES);
    let template =
        id.split_once('@').zip(id.rsplit_once('.')).map(|((stem, _), (_, suffix))| format!("{stem}@.{suffix}"));
    if !folder.join(id).is_symlink() && !template.is_some_and(|template| folder.join(template).is_symlink()) {
        return systemd::ask(machine, &["--quiet", "disable", "--", id]).map(drop);
    }

    for entry in fs_err::read_dir(&folder).map_err(StepError::read(&folder))?.flatten() {
        let holds_dependencies =
            entry.path().extension().is_some_and(|ending| ending == "wants" || ending == "requires");
        let link = entry.path().join(id);
        if holds_dependencies && link.is_symlink() {
            fs_err::remove_file(&link).map_err(StepError::write(&link))?;
        }
    }
    systemd::ask(machine, &["daemon-reload"]).map(drop)
}
