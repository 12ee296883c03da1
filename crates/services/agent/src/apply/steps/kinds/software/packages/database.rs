//! Finds the node's list of installed packages, and compares versions.

use muster_types::host_facts::{HostFacts as _, PackageManager};

use crate::apply::steps::{Machine, StepError};
use crate::apply::subprocess;

pub(super) const STATUS: &str = "/var/lib/dpkg/status";

pub(in crate::apply) fn uses_rpm(machine: &Machine) -> bool {
    machine.facts().package_manager().is_some_and(|manager| manager != PackageManager::Apt)
        && machine.find("rpm").is_some()
}

/// `None` if rpm finds nothing.
pub(in crate::apply) fn query_rpm(machine: &Machine, arguments: &[&str]) -> Option<String> {
    subprocess::output_of(subprocess::command(&machine.find("rpm")?, &[&["--query"], arguments].concat())).ok()
}

/// The path under which differences of packages are shown.
pub(super) fn path(machine: &Machine) -> &'static str {
    if uses_rpm(machine) { "/var/lib/rpm" } else { STATUS }
}

/// Whether the first version is newer than the second, by the rules of the node's package manager.
pub(super) fn is_higher_version(machine: &Machine, first: &str, second: &str) -> Result<bool, StepError> {
    const RPM_COMPARISON: &str = "--eval=%{lua:print(rpm.vercmp(posix.getenv('FIRST'), posix.getenv('SECOND')))}";
    if first == second {
        return Ok(false);
    }
    if uses_rpm(machine) {
        let mut command = subprocess::command(&machine.find("rpm").unwrap_or_default(), &[RPM_COMPARISON]);
        command.env("FIRST", first).env("SECOND", second);
        return Ok(subprocess::output_of(command)?.trim() == "1");
    }
    let program = machine.find("dpkg").unwrap_or_default();
    Ok(subprocess::ask(subprocess::command(&program, &["--compare-versions", first, "gt", second]))?.is_success())
}
