//! Keeps the daemons of new packages from starting until their settings are written.
//!
//! The scripts of packages get another `systemctl` through their search path. So only this node's own calls of apt are
//! affected, and a kill leaves nothing that blocks a unit or another installation.

use std::collections::BTreeSet;

use muster_cloudinit::host::{self, DAEMON_HOLD};
use muster_cloudinit::{Step, StepKind, full_unit_name};
use muster_program::Systemctl;
use muster_stdx::{create_private_dir, write_atomic};

use crate::apply::steps::undo::systemctl;
use crate::apply::steps::{Machine, StepError, files, systemd};

const SCRIPT: &str = include_str!("systemctl.sh");

/// The accounts and mounts that follow the packages may need these.
const NEEDED_EARLY: [&str; 10] =
    ["dbus", "iscsid", "multipathd", "nscd", "nslcd", "open-iscsi", "rpc-statd", "rpcbind", "rpcbind.socket", "sssd"];

/// Applies to each installation until `start` is called. Keeps what an earlier run has held back.
pub(in crate::apply) fn hold(machine: &Machine, steps: &[Step]) -> Result<(), StepError> {
    if !machine.has_systemd() {
        return Ok(());
    }
    let folder = machine.inside(DAEMON_HOLD);
    let mut exempt = units_in(machine, "exempt")?;
    exempt.extend(NEEDED_EARLY.into_iter().chain(steps.iter().filter_map(unit_with_own_condition)).map(full_unit_name));
    let exempt: String = exempt.iter().flat_map(|unit| [unit, "\n"]).collect();

    create_private_dir(&folder)
        .and_then(|()| write_atomic(&folder.join("exempt"), exempt.as_bytes(), 0o600))
        .and_then(|()| write_atomic(&folder.join(Systemctl::NAME), SCRIPT.as_bytes(), 0o700))
        .map_err(StepError::write(&folder))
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

/// Starts what the packages would have started, and ends the hold. Returns the units that have failed.
pub(in crate::apply) async fn start(machine: &Machine) -> Result<Vec<String>, StepError> {
    let mut held = units_in(machine, "held")?;
    if !held.is_empty() {
        // A generator may read the settings.
        systemctl(machine, &["daemon-reload"]).await;
        // After a power failure, they have started with the settings of their packages.
        let arguments: Vec<&str> = ["restart", "--"].into_iter().chain(held.iter().map(String::as_str)).collect();
        systemctl(machine, &arguments).await;
        held.retain(|unit| systemd::status(machine, unit).is_ok_and(|status| status.activity == "failed"));
    }
    files::remove_tree(&machine.inside(DAEMON_HOLD))?;
    Ok(held.into_iter().collect())
}

fn units_in(machine: &Machine, list: &str) -> Result<BTreeSet<String>, StepError> {
    let text = files::read(&machine.inside(DAEMON_HOLD).join(list))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&text).split_whitespace().map(full_unit_name).collect())
}
