//! Stores how a unit was before the cluster declared it, and with which files it was last started.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::Unit;
use serde::{Deserialize, Serialize};

use crate::apply::steps::kinds::{copy, software};
use crate::apply::steps::systemd::Status;
use crate::apply::steps::undo::{Ledger, digest};
use crate::apply::steps::{Machine, StepError, files};

/// The digests of a unit's files by their paths, and those of `before` and its software.
pub(super) type Inputs = BTreeMap<String, String>;

/// The value of an input that is a text of `before`.
pub(super) const BEFORE: &str = "before";

/// Later versions must be able to read it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The default for a unit that is the cluster's own.
    pub(super) was: Status,
    /// Whether it is kept from starting until its step runs.
    pub(super) waits: bool,
    /// Whether its last step has stopped or masked it.
    pub(super) is_switched_off: bool,
    pub(super) started_with: Option<Inputs>,
    /// Whether it may have read other files than those of `started_with`.
    pub(super) is_stale: bool,
    /// `Status::last_change` when it was last known to have the files of `started_with`.
    pub(super) last_change: String,
    /// The ids, of the unit and its parts, that were rightly inactive after its step.
    #[serde(default)]
    pub(super) resting: BTreeSet<String>,
    /// The ids of the daemons among them that have run.
    #[serde(default)]
    pub(super) running: BTreeSet<String>,
}

impl Record {
    pub(super) fn read(machine: &Machine, unit: &str) -> Result<Option<Self>, StepError> {
        Ledger::on(machine).record(&key(unit))
    }

    pub(super) fn write(&self, machine: &Machine, unit: &str) -> Result<(), StepError> {
        Ledger::on(machine).put_record(&key(unit), self)
    }

    pub(super) fn remove(machine: &Machine, unit: &str) -> Result<(), StepError> {
        Ledger::on(machine).remove_record(&key(unit))
    }

    /// Whether the unit still runs as the host had started it.
    pub(super) fn is_as_found(&self, status: &Status) -> bool {
        self.started_with.is_none() && self.was.is_active() && self.was.last_change == status.last_change
    }

    /// The keys of the inputs that are new, changed or gone.
    pub(super) fn changes<'a>(&'a self, now: &'a Inputs) -> BTreeSet<&'a String> {
        let Some(before) = &self.started_with else { return now.keys().collect() };
        before.keys().chain(now.keys()).filter(|key| before.get(*key) != now.get(*key)).collect()
    }

    pub(super) fn has_changed_files(&self, machine: &Machine, unit: &Unit) -> bool {
        let copied = copy::upkeep::digests(machine, &unit.watching.trees);
        let mut files = self.started_with.iter().flatten().filter(|(key, _)| key.starts_with('/'));
        files.any(|(path, digest)| {
            copied.get(path).cloned().unwrap_or_else(|| files::digest_of(machine, path)) != *digest
        })
    }
}

/// `id` differs from the unit's name if that is an alias.
pub(super) fn inputs(machine: &Machine, unit: &Unit, id: &str) -> Inputs {
    let paths = unit.files.iter().chain(unit.definitions(&unit.name)).chain(unit.definitions(id));
    let mut inputs: Inputs = paths.map(|path| (path.clone(), files::digest_of(machine, path))).collect();
    inputs.extend(copy::upkeep::digests(machine, &unit.watching.trees));
    inputs.extend(unit.before.iter().map(|text| (digest(text.as_bytes()), BEFORE.to_owned())));
    inputs.extend(unit.installed.iter().map(|hash| (hash.to_string(), software::repairs(machine, hash).to_string())));
    inputs
}

fn key(unit: &str) -> String {
    format!("unit {unit}")
}
