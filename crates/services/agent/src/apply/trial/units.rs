//! Finds the units that an edit on trial has touched, however it has done that, and starts them again after a revert.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use muster_api::{TouchedUnit, TouchedUnits, TrialStage};
use muster_cloudinit::{Item, items};
use muster_types::host_facts::UNIT_FOLDERS;
use serde::{Deserialize, Serialize};

use super::commands::HAS_RUN;
use super::stored::{Configuration, UNITS_FILE};
use crate::apply::Shared;
use crate::apply::steps::kinds::unit;
use crate::apply::steps::{Machine, systemd};
use crate::node::records::{self, Loss};

/// The units that ran when a first document was reverted, until the next document has its steps.
const REVERTED_FILE: &str = "reverted-units.json";
const ALL: [&str; 4] = ["*.service", "*.socket", "*.timer", "*.path"];
const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,UnitFileState,InvocationID,StateChangeTimestampMonotonic,NRestarts,ExecMainStatus,TriggeredBy,DropInPaths";
/// Log-ins start and stop these.
const OF_SESSIONS: [&str; 4] = ["user@", "user-runtime-dir@", "getty@", "serial-getty@"];
/// A unit that systemd has restarted so shortly before the edit restarts for a reason of its own.
const RECENT: Duration = Duration::from_secs(30);
/// Programs such as those of Java exit with this code when they are stopped, which systemd calls a failure.
const TERMINATED: &str = "143";

#[derive(Default, Serialize, Deserialize)]
struct Record {
    before: BTreeMap<String, State>,
    touched: BTreeSet<String>,
    /// False while a document is being applied.
    is_complete: bool,
    /// The unit files of a host before its first document. No package of that document has brought them.
    #[serde(default)]
    of_host: BTreeSet<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct State {
    activity: String,
    is_restarting: bool,
    is_enabled: bool,
    restarts: u32,
    has_just_restarted: bool,
    /// Differs after each start or reload.
    last_change: String,
}

impl State {
    fn runs(&self) -> bool {
        matches!(self.activity.as_str(), "active" | "reloading")
    }

    fn identity(&self) -> (&str, bool) {
        (&self.last_change, self.is_enabled)
    }

    fn has_failed(&self) -> bool {
        self.activity == "failed"
    }
}

impl Shared {
    /// A trial that continues an earlier one keeps the first state of the units which that has touched.
    pub(super) fn note_units(&self, continues: bool, former: &Configuration) -> io::Result<()> {
        if !self.machine.has_systemd() {
            return Ok(());
        }
        let mut earlier = self.unit_record()?.filter(|_| continues).unwrap_or_default();
        let mut before = states(&self.machine, &ALL)?;
        before.retain(|name, _| !earlier.touched.contains(name));
        before.extend(earlier.before.extract_if(.., |name, _| earlier.touched.contains(name)));
        let of_host = if former.is_blank() && !continues { unit_files(&self.machine)? } else { earlier.of_host };
        self.write_unit_record(&Record { before, touched: earlier.touched, is_complete: false, of_host })
    }

    /// Runs at the end of a document. A unit that did not run before counts only if the document names it: packages bring
    /// some that fail on every machine without their hardware.
    pub(in crate::apply) fn note_touched_units(&self) -> io::Result<()> {
        match self.unit_record()? {
            Some(record) if self.trial.stage() != TrialStage::Open && record.is_complete => Ok(()),
            Some(record) => self.complete_unit_record(record),
            None => Ok(()),
        }
    }

    fn complete_unit_record(&self, mut record: Record) -> io::Result<()> {
        let document = self.journal(|journal| journal.document())?;
        let words = words_of(&document);
        let now = states(&self.machine, &ALL)?;
        for name in record.before.keys().chain(now.keys()) {
            let before = record.before.get(name);
            if before.map(State::identity) != now.get(name).map(State::identity)
                && (is_named(&words, name) || before.is_some_and(State::runs))
            {
                record.touched.insert(name.clone());
            }
        }
        self.write_unit_record(&Record { is_complete: true, ..record })
    }

    pub(in crate::apply) fn touched_units(&self) -> io::Result<TouchedUnits> {
        let record = self.unit_record()?.unwrap_or_default();
        let mut units = TouchedUnits::new();
        for (name, now) in states(&self.machine, &record.touched.iter().map(String::as_str).collect::<Vec<_>>())? {
            let before = record.before.get(&name).cloned().unwrap_or_default();
            let unit = if before.has_failed() || before.is_restarting || before.has_just_restarted {
                TouchedUnit { was_broken: true, ..TouchedUnit::default() }
            } else {
                TouchedUnit {
                    was_broken: false,
                    has_failed: now.has_failed(),
                    is_restarting: now.is_restarting,
                    restarts: now.restarts,
                }
            };
            units.insert(name, unit);
        }
        Ok(units)
    }

    /// Lets the former configuration start the units whose start limits or ports the edit has used up. With `may_stop`, it stops
    /// what the edit has started. It always stops the host's own units that a first document has started.
    pub(super) fn release_units(&self, may_stop: bool) -> io::Result<()> {
        self.note_touched_units()?;
        let record = self.unit_record()?.unwrap_or_default();
        for (name, now) in states(&self.machine, &record.touched.iter().map(String::as_str).collect::<Vec<_>>())? {
            let before = record.before.get(&name).cloned().unwrap_or_default();
            let may_stop = may_stop || record.of_host.contains(&name);
            let is_started = may_stop && matches!(before.activity.as_str(), "" | "inactive") && !before.is_enabled;
            if is_started && now.is_enabled {
                unit::boot::disable(&self.machine, &name).ok();
            }
            let orders = [("stop", is_started), ("reset-failed", !before.has_failed())];
            for (verb, _) in orders.into_iter().filter(|(_, is_due)| *is_due) {
                // A unit that is no longer loaded needs none of them. The checks find what else has failed.
                systemd::ask(&self.machine, &[verb, "--quiet", "--", &name]).ok();
            }
        }
        Ok(())
    }

    /// Starts and enables what the edit has stopped, disabled or broken. Returns whether there was any such unit.
    pub(super) fn start_former_units(&self) -> io::Result<bool> {
        self.start_units(&self.former_units()?)
    }

    /// Runs before the revert of a first document stops them.
    pub(super) fn note_reverted_units(&self) -> io::Result<()> {
        self.note_touched_units()?;
        let touched = self.unit_record()?.unwrap_or_default().touched;
        let mut units = self.reverted_units()?.unwrap_or_default();
        let now = states(&self.machine, &touched.iter().map(String::as_str).collect::<Vec<_>>())?;
        units.extend(now.into_iter().filter(|(_, state)| state.runs()));
        records::write(&self.folder.join(REVERTED_FILE), &units)
    }

    /// Starts those units again in place of the commands that count as done, as far as the document still names them.
    pub(in crate::apply) fn restart_reverted_units(&self) -> io::Result<()> {
        let run = self.lock().run.clone().filter(|run| !super::is_blank(run.hash()));
        let Some((run, mut units)) = run.zip(self.reverted_units()?) else { return Ok(()) };
        records::remove(&self.folder.join(REVERTED_FILE))?;
        if !self.facts(|facts| facts.done.values().any(|done| done.detail.as_deref() == Some(HAS_RUN))) {
            return Ok(());
        }

        let document = self.journal(|journal| journal.document())?;
        let (words, declared) = (words_of(&document), items(run.steps()));
        let has_step = |name: &str| {
            [name, name.trim_end_matches(".service")]
                .iter()
                .any(|name| declared.contains(&Item::UnitState((*name).to_owned())))
        };
        units.retain(|name, _| is_named(&words, name) && !has_step(name));
        self.start_units(&units).map(drop)
    }

    fn reverted_units(&self) -> io::Result<Option<BTreeMap<String, State>>> {
        records::read_or_set_aside(&self.folder.join(REVERTED_FILE), Loss::Other)
    }

    /// Returns whether any of them needed it.
    fn start_units(&self, former: &BTreeMap<String, State>) -> io::Result<bool> {
        let now = states(&self.machine, &former.keys().map(String::as_str).collect::<Vec<_>>())?;
        let mut results = Vec::new();
        for (name, before) in former {
            let Some(now) = now.get(name) else { continue };
            let order = |verb| {
                systemd::ask(&self.machine, &[verb, "--quiet", "--", name]).map_err(|error| {
                    io::Error::other(format!("cannot {verb} {name} again: {}", muster_stdx::chain(&error)))
                })
            };
            if before.is_enabled && !now.is_enabled {
                results.push(order("enable"));
            }
            if !now.runs() {
                // It fails for a unit that is not loaded.
                order("reset-failed").ok();
                results.push(order("start"));
            }
        }
        Ok(!results.into_iter().collect::<io::Result<Vec<_>>>()?.is_empty())
    }

    /// The touched units that ran before the edit.
    fn former_units(&self) -> io::Result<BTreeMap<String, State>> {
        let Record { mut before, touched, .. } = self.unit_record()?.unwrap_or_default();
        before.retain(|name, state| state.runs() && touched.contains(name));
        Ok(before)
    }

    fn unit_record(&self) -> io::Result<Option<Record>> {
        records::read_or_set_aside(&self.folder.join(UNITS_FILE), Loss::Other)
    }

    fn write_unit_record(&self, record: &Record) -> io::Result<()> {
        records::write(&self.folder.join(UNITS_FILE), record)
    }
}

fn words_of(document: &str) -> BTreeSet<&str> {
    document.split(|c: char| !c.is_alphanumeric() && !"-_@.".contains(c)).collect()
}

fn is_named(words: &BTreeSet<&str>, unit: &str) -> bool {
    words.contains(unit) || words.contains(unit.trim_end_matches(".service"))
}

fn unit_files(machine: &Machine) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for folder in UNIT_FOLDERS.into_iter().map(|folder| machine.inside(folder)).filter(|folder| folder.is_dir()) {
        for entry in fs_err::read_dir(folder)? {
            names.extend(entry?.file_name().into_string().ok());
        }
    }
    Ok(names)
}

/// Leaves out the units that come and go by themselves, those of Muster's services, and those that do not exist.
fn states(machine: &Machine, patterns: &[&str]) -> io::Result<BTreeMap<String, State>> {
    if patterns.is_empty() {
        return Ok(BTreeMap::new());
    }
    let arguments = [&["show", PROPERTIES, "--"], patterns].concat();
    let output = systemd::ask(machine, &arguments).map_err(io::Error::other)?;
    let now = Duration::from(nix::time::ClockId::CLOCK_MONOTONIC.now()?);
    let parse = |block: &str| {
        let value = |key: &str| block.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or("");
        let (name, is_enabled) = (value("Id"), value("UnitFileState") == "enabled");
        let is_left_out = matches!(value("LoadState"), "" | "not-found")
            || value("UnitFileState") == "transient"
            || !value("TriggeredBy").is_empty()
                && !is_enabled
                && (!value("TriggeredBy").ends_with(".socket") || name.contains('@'))
            || value("DropInPaths").contains("/muster-service-")
            || OF_SESSIONS.iter().any(|start| name.starts_with(start));
        let is_stopped = value("ActiveState") == "failed" && value("ExecMainStatus") == TERMINATED;
        let restarts = value("NRestarts").parse().unwrap_or(0);
        let changed_at = Duration::from_micros(value("StateChangeTimestampMonotonic").parse().unwrap_or(0));
        let state = State {
            activity: if is_stopped { "inactive" } else { value("ActiveState") }.to_owned(),
            has_just_restarted: restarts > 0 && now < changed_at + RECENT,
            is_restarting: value("SubState").starts_with("auto-restart"),
            is_enabled,
            restarts,
            last_change: format!("{} {}", value("InvocationID"), value("StateChangeTimestampMonotonic")),
        };
        (!is_left_out).then(|| (name.to_owned(), state))
    };
    Ok(output.split("\n\n").filter_map(parse).collect())
}
