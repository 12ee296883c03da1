//! Finds the units and processes that use data, and stops and starts the units.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use muster_backup::{Definition, Fault};
use muster_program::Systemctl;

use crate::Node;

/// Only those with the agent's guard, which sshd and the network never get.
pub(super) fn running(node: &Node<'_>, data: &Definition) -> Result<BTreeSet<String>, Fault> {
    let is_guarded = |unit: &String| node.inside(&format!("/etc/systemd/system/{unit}.d/muster-data.conf")).exists();
    let with_templates = data.units.iter().flat_map(|unit| [unit.clone(), unit.replace(".service", "@.service")]);
    let patterns: Vec<String> = with_templates.filter(is_guarded).map(|unit| unit.replace("@.", "@*.")).collect();
    if patterns.is_empty() {
        return Ok(BTreeSet::new());
    }
    let states = "--state=active,activating,reloading";
    let listed = run(&["list-units", "--plain", "--no-legend", "--full", states], &patterns)?;
    Ok(listed.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect())
}

pub(super) fn systemctl(verb: &str, units: &BTreeSet<String>) -> Result<(), Fault> {
    if units.is_empty() { Ok(()) } else { run(&[verb], units).map(drop) }
}

fn run<'a>(words: &[&'a str], units: impl IntoIterator<Item = &'a String>) -> Result<String, Fault> {
    let units = units.into_iter().map(String::as_str);
    let arguments: Vec<&str> = words.iter().copied().chain(["--"]).chain(units).collect();
    let result = Systemctl::default().within(Systemctl::JOB_LIMIT).call_blocking(&arguments);
    result.map_err(|error| Fault::new(error.to_string(), "look at the node's journal"))
}

/// The names of the programs that have a file at or below the path open for writing.
pub(super) fn writers(path: &Path) -> BTreeSet<String> {
    let entries = |folder: &Path| fs_err::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let writes = |link: std::path::PathBuf| {
        let is_below = fs_err::read_link(&link).is_ok_and(|file| file.starts_with(path));
        is_below && fs_err::symlink_metadata(&link).is_ok_and(|found| found.mode() & 0o200 != 0)
    };
    let processes = entries(Path::new("/proc")).filter(|process| entries(&process.join("fd")).any(writes));
    processes.filter_map(|process| Some(fs_err::read_to_string(process.join("comm")).ok()?.trim().to_owned())).collect()
}
