//! Tracks which enabled systemd services were running when a document was done. If one of them has stopped, this counts as
//! drift, like a changed file, and is repaired when the same document is applied again. On an existing host, this holds only for
//! services that a document has started: the administrator may stop the others.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use muster_program::Systemctl;
use serde::{Deserialize, Serialize};

use crate::apply::steps::context::Machine;
use crate::apply::steps::undo::Ledger;
use crate::node::records::{self, Loss};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Kept {
    /// The hash of the document.
    document: String,
    services: BTreeSet<String>,
    /// On an existing host: those that this document or an earlier one has started.
    #[serde(default)]
    own: BTreeSet<String>,
}

impl Kept {
    fn read(path: &Path, document: &str) -> Self {
        let kept: Self = records::read_or_set_aside(path, Loss::Other).ok().flatten().unwrap_or_default();
        if kept.document == document {
            kept
        } else {
            Self { document: document.to_owned(), services: BTreeSet::new(), ..kept }
        }
    }
}

/// The services of an existing host before a document is applied. `None` elsewhere, and while the host is starting its own.
pub(in crate::apply) fn running_before(machine: &Machine) -> Option<BTreeSet<String>> {
    Ledger::of(machine).filter(|_| !is_starting(machine))?;
    let units = show(machine, &["*.service"]).ok().flatten().filter(|units| !units.is_empty())?;
    Some(units.into_iter().filter(|unit| unit.runs).map(|unit| unit.name).collect())
}

/// Stores which services are running now that the document is done. For the same document, services are only added, so that
/// one that has failed since still counts as missing.
pub(in crate::apply) fn note(
    machine: &Machine,
    path: &Path,
    document: &str,
    before: Option<&BTreeSet<String>>,
) -> io::Result<()> {
    let Some(running) = show(machine, &["*.service"])? else { return Ok(()) };
    let mut kept = Kept::read(path, document);
    for unit in running.into_iter().filter(|unit| unit.runs && unit.is_enabled) {
        if before.is_some_and(|before| !before.contains(&unit.name)) {
            kept.own.insert(unit.name.clone());
        }
        kept.services.insert(unit.name);
    }
    records::write(path, &kept)
}

/// Services that were running when this document was done but are stopped or disabled now.
pub(in crate::apply) fn missing(machine: &Machine, path: &Path, document: &str) -> io::Result<Vec<String>> {
    let Kept { services, own, .. } = Kept::read(path, document);
    let kept = if Ledger::of(machine).is_some() { &services & &own } else { services };
    if kept.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<&str> = kept.iter().map(String::as_str).collect();
    let running: BTreeSet<String> = show(machine, &names)?
        .unwrap_or_default()
        .into_iter()
        .filter(|unit| unit.runs && unit.is_enabled)
        .map(|unit| unit.name)
        .collect();
    Ok(kept.difference(&running).cloned().collect())
}

/// Whether a document has started this service on an existing host.
pub(in crate::apply) fn was_started_by_document(path: &Path, service: &str) -> bool {
    started_by_documents(path).contains(service)
}

pub(super) fn started_by_documents(path: &Path) -> BTreeSet<String> {
    Kept::read(path, "").own
}

/// Whether systemd is still booting the node; services that are not running may start soon.
pub(in crate::apply) fn is_starting(machine: &Machine) -> bool {
    let Some(systemctl) = machine.systemctl().filter(|_| machine.is_live()) else { return false };
    let answer = systemctl.program(&["is-system-running"]).run_blocking();
    answer.is_ok_and(|answer| matches!(answer.text().trim(), "initializing" | "starting"))
}

/// Enables and starts a service. Errors contain the message of systemd.
pub(in crate::apply) fn start(machine: &Machine, service: &str) -> io::Result<()> {
    let Some(systemctl) = Systemctl::below(machine.root()) else { return Ok(()) };
    let program = systemctl.within(Systemctl::JOB_LIMIT).program(&["enable", "--now", "--quiet", service]);
    let finished = program.run_blocking()?;
    if finished.is_success() { Ok(()) } else { Err(io::Error::other(finished.first_error())) }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Unit {
    name: String,
    runs: bool,
    is_enabled: bool,
}

/// `None` if there is no systemd.
fn show(machine: &Machine, names: &[&str]) -> io::Result<Option<Vec<Unit>>> {
    let Some(systemctl) = machine.systemctl().filter(|_| machine.is_live()) else { return Ok(None) };
    let arguments = [&["show", "--property=Id,SubState,UnitFileState"], names].concat();
    Ok(Some(units(&systemctl.program(&arguments).run_blocking()?.text())))
}

/// Parses blocks of `KEY=value` that are separated by empty lines.
fn units(text: &str) -> Vec<Unit> {
    let unit = |block: &str| {
        let mut unit = Unit::default();
        for (key, value) in block.lines().filter_map(|line| line.split_once('=')) {
            match key {
                "Id" => value.clone_into(&mut unit.name),
                "SubState" => unit.runs = value == "running",
                "UnitFileState" => unit.is_enabled = value == "enabled",
                _ => {}
            }
        }
        unit
    };
    text.split("\n\n").map(unit).filter(|unit| !unit.name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_systemd_shows_is_read() {
        let text =
            "Id=ssh.service\nSubState=running\nUnitFileState=enabled\n\nId=x.service\nSubState=dead\nUnitFileState=\n";
        let unit = |name: &str, is| Unit { name: name.to_owned(), runs: is, is_enabled: is };
        assert_eq!(units(text), [unit("ssh.service", true), unit("x.service", false)]);
        assert_eq!(units(""), []);
    }

    #[test]
    fn what_was_kept_is_of_one_document() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("services.json");
        let kept =
            Kept { document: "a".to_owned(), services: BTreeSet::from(["x.service".to_owned()]), ..Kept::default() };
        fs_err::write(&path, serde_json::to_vec(&kept).unwrap()).unwrap();
        assert_eq!(Kept::read(&path, "a"), kept);
        assert_eq!(Kept::read(&path, "b"), Kept { document: "b".to_owned(), ..Kept::default() });
    }
}
