//! Stops the cluster's units when they leave the document, and gives those of the host their former state.

use std::path::PathBuf;

use muster_cloudinit::StepKind;
use muster_types::host_facts::HostFacts as _;

use super::preparation::{is_held, release};
use super::record::Record;
use super::{Action, boot, takeover};
use crate::apply::steps::files::Access;
use crate::apply::steps::systemd::{self, Status};
use crate::apply::steps::undo::takeover::Occasion;
use crate::apply::steps::undo::{Assessment, Ledger, Undoer, systemctl};
use crate::apply::steps::{Machine, StepError, files};

/// While a reload runs for a removal, this drop-in keeps it from starting a unit that is leaving.
const BLOCK_FILE: &str = "muster-leaving.conf";

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, name: &str) -> Result<Assessment, StepError> {
    let ledger = Ledger::on(undoer.machine);
    let status = systemd::status(undoer.machine, name)?;
    let is_of_host = ledger.is_unit_of_host(name)?;
    if !status.is_active() && !status.is_enabled() || is_wanted(undoer, &status)? {
        return Ok(Assessment::Gone);
    }
    Ok(if takeover::ends(undoer, name, &status)? {
        Assessment::TakeOut("the host had it before the cluster; it is stopped and disabled")
    } else if !status.is_active() && is_of_host {
        Assessment::Gone
    } else if ledger.has_started_unit(name)? && is_of_host {
        Assessment::Undo("it is stopped")
    } else if ledger.owns_unit(name)? {
        Assessment::Undo("it is stopped and disabled")
    } else {
        Assessment::OnRequest("it may have run before the cluster configured it")
    })
}

pub(in crate::apply) async fn stop(undoer: &Undoer<'_>, name: &str) -> Result<(), StepError> {
    let machine = undoer.machine;
    let ledger = Ledger::on(machine);
    let status = systemd::status(machine, name)?;
    let ends = takeover::ends(undoer, name, &status)?;
    if ends {
        takeover::note_end(machine, name, &status)?;
    }
    if ends || !(ledger.has_started_unit(name)? && ledger.is_unit_of_host(name)?) {
        // Without its file, a unit cannot be disabled, but can still run.
        boot::disable(machine, &status.id).ok();
    }
    for unit in &status.active {
        if !systemctl(machine, &["stop", "--", unit]).await {
            return Err(StepError::UnitRuns);
        }
    }
    ledger.forget_unit(name)
}

/// Whether the document has the unit under another name, or an instance of this template.
pub(in crate::apply) fn is_wanted(undoer: &Undoer<'_>, status: &Status) -> Result<bool, StepError> {
    for step in undoer.wanted {
        if let StepKind::Unit(unit) = &step.kind
            && let id = systemd::status(undoer.machine, &unit.name)?.id
            && (id == status.id || status.active.contains(&id))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(in crate::apply) fn assess_state(undoer: &Undoer<'_>, name: &str) -> Result<Assessment, StepError> {
    Ok(match way_back(undoer, name)?.last() {
        Some((Action::Start, _)) => Assessment::Undo("it runs again, as before the cluster configured it"),
        Some((Action::Stop, _)) => Assessment::Undo("it is stopped, as before the cluster configured it"),
        Some(_) => Assessment::Undo("it is enabled, disabled or masked as before the cluster configured it"),
        None if is_held(undoer.machine, name) => Assessment::Undo("it no longer waits for its configuration"),
        None => Assessment::Gone,
    })
}

/// Returns why the unit is not as before, if so.
pub(in crate::apply) async fn restore_state(
    undoer: &Undoer<'_>,
    name: &str,
) -> Result<Option<&'static str>, StepError> {
    let machine = undoer.machine;
    release(machine, name).await?;
    systemctl(machine, &["daemon-reload"]).await;
    for (action, unit) in way_back(undoer, name)? {
        if action == Action::Start {
            systemctl(machine, &["reset-failed", "--", &unit]).await;
        }
        let is_done = match action {
            Action::Disable => boot::disable(machine, &unit).is_ok(),
            _ => systemctl(machine, &[action.words().0, "--", &unit]).await,
        };
        if !is_done {
            if action == Action::Start {
                return Err(StepError::UnitFails { unit });
            }
            return Ok(Some("systemd could not return it to its former state"));
        }
    }
    Ok(None)
}

/// Takes back only what the unit's step has done. A unit that somebody else has stopped stays stopped.
fn way_back(undoer: &Undoer<'_>, name: &str) -> Result<Vec<(Action, String)>, StepError> {
    let Some(Record { was, is_switched_off, .. }) = Record::read(undoer.machine, name)? else { return Ok(Vec::new()) };
    let now = systemd::status(undoer.machine, name)?;
    if was.exists && takeover::ends(undoer, name, &now)? {
        return Ok(Vec::new());
    }
    // The socket that started sshd before may be gone.
    let is_sshd = undoer.machine.facts().sshd_units().contains(&now.id.as_str());
    // An edit has stopped such a unit before its files left.
    let returns_to_rest = was.exists && !was.is_active() && undoer.occasion == Occasion::Return;

    let mut actions = Vec::new();
    if is_switched_off {
        actions.extend((now.is_masked && !was.is_masked).then(|| (Action::Unmask, now.id.clone())));
        actions.extend(
            was.enabled.iter().filter(|unit| !now.enabled.contains(unit)).map(|unit| (Action::Enable, unit.clone())),
        );
    } else if !is_sshd && !name.contains("@.") {
        let was_left_out = matches!(was.file_state.as_str(), "disabled" | "linked" | "static");
        let is_disabled = (was.is_active() || returns_to_rest) && was_left_out && now.file_state == "enabled";
        actions.extend(is_disabled.then(|| (Action::Disable, now.id.clone())));
        // An enabled unit may have been found during a boot.
        let stops = returns_to_rest && now.is_active() && Ledger::on(undoer.machine).has_started_unit(name)?;
        actions.extend(stops.then(|| (Action::Stop, now.id.clone())));
    }
    actions.extend((was.is_masked && !now.is_masked).then(|| (Action::Mask, now.id.clone())));
    if is_switched_off || now.activity == "failed" {
        actions
            .extend(was.active.into_iter().filter(|unit| !now.active.contains(unit)).map(|unit| (Action::Start, unit)));
    }
    Ok(if actions.is_empty() || !now.exists || is_wanted(undoer, &now)? { Vec::new() } else { actions })
}

pub(in crate::apply) async fn forget(undoer: &Undoer<'_>, name: &str) -> Result<(), StepError> {
    let machine = undoer.machine;
    release(machine, name).await?;
    let status = systemd::status(machine, name)?;
    // Its step has stopped it, so its removal had nothing to do.
    if Record::read(machine, name)?.is_some_and(|record| record.is_switched_off)
        && takeover::ends(undoer, name, &status)?
    {
        takeover::note_end(machine, name, &status)?;
    }
    if !status.is_active() {
        Ledger::on(machine).forget_unit(name)?;
    }
    Record::remove(machine, name)
}

/// The files with which the unit was last started. For an alias, the document alone does not name all of them.
pub(in crate::apply) fn recorded_files(machine: &Machine, name: &str) -> Vec<String> {
    let inputs = Record::read(machine, name).ok().flatten().and_then(|record| record.started_with);
    inputs.unwrap_or_default().into_keys().filter(|key| key.starts_with('/')).collect()
}

/// Makes a running unit read its files again. The error continues a sentence about it.
pub(in crate::apply) async fn refresh(
    machine: &Machine,
    name: &str,
    reloads: bool,
    before: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let action = if reloads { Action::Reload } else { Action::Restart };
    let running = systemd::status(machine, name).map_err(|error| error.one_line())?.active;
    if running.is_empty() {
        return Ok(());
    }
    before.await.map_err(|cause| format!("has left the unit as it is, since its `before` {cause}"))?;
    systemctl(machine, &["daemon-reload"]).await;
    for unit in running {
        systemctl(machine, &["reset-failed", "--", &unit]).await;
        if !systemctl(machine, &[action.words().0, "--", &unit]).await {
            return Err(format!("failed; see `journalctl -u {unit}`"));
        }
    }
    Ok(())
}

/// Makes systemd skip each start of these units. That ends with this process, so a kill leaves no unit blocked.
pub(in crate::apply) async fn block(machine: &Machine, names: &[&String]) -> Result<Vec<Status>, StepError> {
    let mut blocked = Vec::new();
    for name in names {
        let status = systemd::status(machine, name)?;
        if status.exists && !status.is_active() {
            let content = format!("[Unit]\nConditionPathExists=!/proc/{}\n", std::process::id());
            files::update(machine, &block_path(machine, &status), content.as_bytes(), Access::public())?;
            blocked.push(status);
        }
    }
    if !blocked.is_empty() {
        systemctl(machine, &["daemon-reload"]).await;
    }
    Ok(blocked)
}

/// Also disables the units that have been enabled meanwhile.
pub(in crate::apply) async fn unblock(machine: &Machine, blocked: &[Status]) -> Result<(), StepError> {
    for status in blocked {
        if !status.is_enabled() {
            boot::disable(machine, &status.id).ok();
        }
        Ledger::on(machine).discard_file(&block_path(machine, status))?;
    }
    if !blocked.is_empty() {
        systemctl(machine, &["daemon-reload"]).await;
    }
    Ok(())
}

fn block_path(machine: &Machine, status: &Status) -> PathBuf {
    machine.inside(&format!("/run/systemd/system/{}.d/{BLOCK_FILE}", status.id))
}
