//! Keeps the daemons of new packages from starting until their settings are written, and restarts those that had to start earlier.
//!
//! The scripts of packages get another `systemctl` through their search path. So only this node's own calls of apt and
//! dnf are affected, and a kill leaves nothing that blocks a unit or another installation.

use std::collections::BTreeSet;
use std::path::PathBuf;

use muster_cloudinit::host::{self, DAEMON_HOLD};
use muster_cloudinit::{Step, StepKind, full_unit_name};
use muster_program::Systemctl;
use muster_stdx::{create_private_dir, write_atomic};

use crate::apply::steps::context::blocking;
use crate::apply::steps::undo::systemctl;
use crate::apply::steps::{Machine, StepError, files, services, systemd};
use crate::apply::subprocess;

const SCRIPT: &str = include_str!("systemctl.sh");
/// rpm reads this file in its home. dnf has no other way to set a macro for one call.
const RPM_MACROS: &str = ".rpmmacros";

/// The accounts and mounts that follow the packages may need these.
const NEEDED_EARLY: [&str; 10] =
    ["dbus", "iscsid", "multipathd", "nscd", "nslcd", "open-iscsi", "rpc-statd", "rpcbind", "rpcbind.socket", "sssd"];

/// The paths in `/etc` that the steps after an installation have yet to write.
pub(in crate::apply) struct DueSettings {
    pub(in crate::apply) paths: BTreeSet<String>,
    /// The last path before the first step that may use a daemon.
    pub(in crate::apply) last_early: Option<String>,
}

/// Applies to each installation until `start` has no more settings to wait for. Keeps what an earlier run has held back.
pub(in crate::apply) fn hold(machine: &Machine, steps: &[Step], due: &DueSettings) -> Result<(), StepError> {
    if !machine.has_systemd() {
        return Ok(());
    }
    let folder = machine.inside(DAEMON_HOLD);
    let mut exempt = units_in(machine, "exempt")?;
    exempt.extend(NEEDED_EARLY.into_iter().chain(steps.iter().filter_map(unit_with_own_condition)).map(full_unit_name));

    create_private_dir(&folder).map_err(StepError::write(&folder))?;
    write_list(machine, "exempt", &exempt)?;
    write_list(machine, "settings", &due.paths)?;
    write_list(machine, "last", &due.last_early)?;
    write_list(machine, RPM_MACROS, &rpm_macros(machine)?)?;
    write_atomic(&folder.join(Systemctl::NAME), SCRIPT.as_bytes(), 0o700).map_err(StepError::write(&folder))
}

/// Root's own macros, and the search path. rpm expands the search path in the process of each script, which so gets its home back.
fn rpm_macros(machine: &Machine) -> Result<[String; 2], StepError> {
    let own = files::read(&machine.inside("/root").join(RPM_MACROS))?.unwrap_or_default();
    let path = host::path_with_daemon_hold();
    Ok([
        String::from_utf8_lossy(&own).into_owned(),
        format!(r#"%_install_script_path %{{lua:posix.setenv("HOME", "/root")}}{path}"#),
    ])
}

/// A drop-in with `ExecCondition` decides by itself whether its unit starts during an installation.
fn unit_with_own_condition(step: &Step) -> Option<&str> {
    let StepKind::File(file) = &step.kind else { return None };
    let (unit, _) = file.path.strip_prefix("/etc/systemd/system/")?.split_once(".d/")?;
    String::from_utf8_lossy(&file.content).lines().any(|line| line.starts_with("ExecCondition=")).then_some(unit)
}

pub(in crate::apply) fn is_holding(machine: &Machine) -> bool {
    machine.inside(DAEMON_HOLD).exists()
}

/// The search path for the scripts of packages, while daemons are held back.
pub(super) fn search_path(machine: &Machine) -> Option<String> {
    is_holding(machine).then(host::path_with_daemon_hold)
}

/// The home for dnf, while daemons are held back.
pub(super) fn home_of_rpm(machine: &Machine) -> Option<PathBuf> {
    is_holding(machine).then(|| machine.inside(DAEMON_HOLD))
}

/// The services that run, while daemons are held back.
pub(super) async fn running(machine: &Machine) -> Result<Option<BTreeSet<String>>, StepError> {
    let machine = machine.clone();
    blocking(move || Ok(is_holding(&machine).then(|| services::running_before(&machine)).flatten())).await
}

/// A script that calls systemctl by its full path escapes the hold. Its daemon restarts when its settings are written.
pub(super) async fn note_escaped(machine: &Machine, before: Option<BTreeSet<String>>) -> Result<(), StepError> {
    let Some((before, after)) = before.zip(running(machine).await?) else { return Ok(()) };
    let mut note = subprocess::command(&machine.inside(DAEMON_HOLD).join(Systemctl::NAME), &["note-escaped"]);
    note.args(after.difference(&before));
    blocking(move || subprocess::output_of(note).map(drop)).await
}

/// The settings for which units are held back.
pub(in crate::apply) fn awaited_by_held(machine: &Machine) -> Result<BTreeSet<String>, StepError> {
    let held = units_in(machine, "held")?;
    Ok(awaited(machine)?.into_iter().filter(|(unit, _)| held.contains(unit)).map(|(_, path)| path).collect())
}

/// Starts the held units, and restarts the other new ones whose settings have been written. The hold ends when nothing is `due`
/// any more. Returns the units that have failed.
pub(in crate::apply) async fn start(machine: &Machine, due: &BTreeSet<String>) -> Result<Vec<String>, StepError> {
    let held = units_in(machine, "held")?;
    let (waiting, written): (Vec<_>, Vec<_>) = awaited(machine)?.into_iter().partition(|(_, path)| due.contains(path));
    let outdated: BTreeSet<String> =
        written.into_iter().map(|(unit, _)| unit).filter(|unit| !held.contains(unit)).collect();
    if !held.is_empty() || !outdated.is_empty() {
        // A generator may read the settings.
        systemctl(machine, &["daemon-reload"]).await;
    }
    // After a power failure, the held units have started with the settings of their packages.
    for (verb, units) in [("restart", &held), ("try-restart", &outdated)] {
        if !units.is_empty() {
            let arguments: Vec<&str> = [verb, "--"].into_iter().chain(units.iter().map(String::as_str)).collect();
            systemctl(machine, &arguments).await;
        }
    }

    if due.is_empty() {
        files::remove_tree(&machine.inside(DAEMON_HOLD))?;
    } else {
        let waiting: Vec<String> = waiting.iter().map(|(unit, path)| format!("{unit} {path}")).collect();
        write_list(machine, "awaited", &waiting)?;
        write_list(machine, "settings", due)?;
        write_list(machine, "held", [])?;
    }
    let has_failed = |unit: &String| systemd::status(machine, unit).is_ok_and(|status| status.activity == "failed");
    Ok(held.into_iter().chain(outdated).filter(has_failed).collect())
}

/// The new units, each with a path after which it restarts.
fn awaited(machine: &Machine) -> Result<BTreeSet<(String, String)>, StepError> {
    let text = read_list(machine, "awaited")?;
    let pairs = text.lines().filter_map(|line| line.split_once(' ')).filter(|(_, path)| !path.is_empty());
    Ok(pairs.map(|(unit, path)| (full_unit_name(unit), path.to_owned())).collect())
}

fn units_in(machine: &Machine, list: &str) -> Result<BTreeSet<String>, StepError> {
    Ok(read_list(machine, list)?.split_whitespace().map(full_unit_name).collect())
}

fn read_list(machine: &Machine, list: &str) -> Result<String, StepError> {
    let text = files::read(&machine.inside(DAEMON_HOLD).join(list))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn write_list<'a>(machine: &Machine, list: &str, lines: impl IntoIterator<Item = &'a String>) -> Result<(), StepError> {
    let path = machine.inside(DAEMON_HOLD).join(list);
    let text: String = lines.into_iter().flat_map(|line| [line.as_str(), "\n"]).collect();
    write_atomic(&path, text.as_bytes(), 0o600).map_err(StepError::write(&path))
}
