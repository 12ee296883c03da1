//! Finds the units of systemd that have failed.

use std::time::{Duration, SystemTime};

use muster_api::machine::MachineFault;
use muster_program::Systemctl;

use super::probe::Probe;
use super::{PATIENCE, changed_at, unobserved};
use crate::apply::Declared;

/// systemd changes this folder whenever a unit starts or ends.
const INVOCATIONS: &str = "/run/systemd/units";
const PROPERTIES: &str = "--property=Id,LoadState,SubState,Result,ExecMainStatus,DropInPaths";
/// `reset-failed` and the end of restarts leave no trace in that folder.
const INTERVAL_WITH_FAILURES: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_mins(5);
const TIME_LIMIT: Duration = Duration::from_secs(30);
const REPORTED_MAX: usize = 16;
/// Packages bring these, and they fail on every machine without their hardware.
const NEEDING_HARDWARE: [&str; 3] = ["nvmf-autoconnect.service", "openipmi.service", "smartmontools.service"];

#[derive(Default)]
pub(super) struct Units(Probe<Listing>);

struct Listing {
    changed_at: SystemTime,
    units: Result<Vec<Unit>, String>,
}

struct Unit {
    name: String,
    result: String,
    /// systemd is about to start it again.
    is_restarting: bool,
}

impl Units {
    pub(super) fn start(&mut self) {
        let Some(changed_at) = changed_at(INVOCATIONS) else { return };
        self.0.collect();
        let interval = match self.0.last() {
            Some(Listing { units: Err(_), .. }) => INTERVAL_WITH_FAILURES,
            Some(Listing { units: Ok(units), changed_at: then })
                if *then == changed_at && !units.iter().any(|unit| unit.is_restarting) =>
            {
                if units.is_empty() {
                    INTERVAL
                } else {
                    INTERVAL_WITH_FAILURES
                }
            }
            _ => Duration::ZERO,
        };
        if self.0.is_older_than(interval) {
            self.0.start(PATIENCE, move || Some(Listing { changed_at, units: list() }));
        }
    }

    pub(super) async fn wait(&mut self) {
        self.0.wait().await;
    }

    pub(super) fn faults(&self, declared: &Declared) -> Vec<MachineFault> {
        let mut failed: Vec<&Unit> = match self.0.last().map(|last| &last.units) {
            Some(Ok(units)) => units.iter().filter(|unit| !unit.is_restarting).collect(),
            Some(Err(reason)) => return vec![unobserved("units", reason)],
            None => Vec::new(),
        };
        failed.sort_by_key(|unit| (!declared.units.contains(&unit.name), &unit.name));
        let faults = failed.into_iter().take(REPORTED_MAX).map(|unit| MachineFault::Unit {
            name: unit.name.clone(),
            result: unit.result.clone(),
            is_own: declared.units.contains(&unit.name),
        });
        faults.collect()
    }
}

/// Mounts have conditions of their own, and scopes belong to log-ins.
fn list() -> Result<Vec<Unit>, String> {
    let arguments =
        ["show", "--state=failed,auto-restart", PROPERTIES, "*.service", "*.socket", "*.timer", "*.path", "*.swap"];
    let printed = Systemctl::default().within(TIME_LIMIT).call_blocking(&arguments);
    Ok(printed.map_err(|error| error.to_string())?.split("\n\n").filter_map(parse).collect())
}

/// Leaves out units that were removed or masked, those of log-ins, and those of Muster's services, which have their own
/// conditions. Programs such as those of Java exit with 143 when they are stopped.
fn parse(block: &str) -> Option<Unit> {
    let value = |key: &str| block.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or("");
    let name = value("Id");
    let is_restarting = value("SubState") == "auto-restart";
    let is_left_out = matches!(value("LoadState"), "not-found" | "masked")
        || name.starts_with("user@")
        || NEEDING_HARDWARE.contains(&name)
        || value("DropInPaths").contains("/muster-service-")
        || value("ExecMainStatus") == "143" && value("Result") == "exit-code";
    let is_listed = (is_restarting || value("SubState") == "failed") && !is_left_out;
    is_listed.then(|| Unit { name: name.to_owned(), result: value("Result").to_owned(), is_restarting })
}
