//! Finds the node's list of installed packages.

use muster_types::host_facts::{HostFacts as _, PackageManager};

use crate::apply::steps::Machine;
use crate::apply::subprocess;

pub(super) const STATUS: &str = "/var/lib/dpkg/status";

pub(in crate::apply) fn uses_rpm(machine: &Machine) -> bool {
    machine.facts().package_manager().is_some_and(|manager| manager != PackageManager::Apt)
        && machine.find("rpm").is_some()
}

/// `None` if rpm finds nothing.
pub(super) fn query_rpm(machine: &Machine, arguments: &[&str]) -> Option<String> {
    subprocess::output_of(subprocess::command(&machine.find("rpm")?, &[&["--query"], arguments].concat())).ok()
}

/// The path under which differences of packages are shown.
pub(super) fn path(machine: &Machine) -> &'static str {
    if uses_rpm(machine) { "/var/lib/rpm" } else { STATUS }
}
