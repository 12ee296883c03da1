//! Records the host's lines for keys to which the cluster gives other options. sshd would use them in place of the cluster's,
//! so they are taken out until the host gets its keys back. Nodes store these types, so later versions must read them.

use muster_cloudinit::key_in;
use serde::{Deserialize, Serialize};

use super::authorized_keys::edit_keys;
use super::home::UserHome;
use crate::apply::steps::kinds::software::installed::Name;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};

const KEY: &str = "overridden keys";

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Overridden {
    pub(super) user: String,
    pub(super) path: Name,
    pub(super) line: String,
}

/// Must precede their removal.
pub(super) fn add(machine: &Machine, mut new: Vec<Overridden>) -> Result<(), StepError> {
    let mut all = read(machine)?;
    new.retain(|line| !all.contains(line));
    if new.is_empty() {
        return Ok(());
    }
    all.extend(new);
    Ledger::on(machine).put_record(KEY, &all)
}

/// For keys of a user that leave the cluster's block. The lines of the `restored` ones return.
pub(super) fn release(machine: &Machine, user: &str, leaving: &[&str], restored: &[String]) -> Result<(), StepError> {
    let is_leaving = |it: &Overridden| it.user == user && key_in(&it.line).is_some_and(|key| leaving.contains(&key));
    let (released, others): (Vec<_>, Vec<_>) = read(machine)?.into_iter().partition(is_leaving);
    if released.is_empty() {
        return Ok(());
    }
    for overridden in released.iter().filter(|it| restored.iter().any(|key| it.line.contains(key))) {
        overridden.put_back(machine)?;
    }
    Ledger::on(machine).put_record(KEY, &others)
}

/// For a host that leaves, while it has the cluster's blocks. A key that is not there any more has ended.
pub(in crate::apply) fn restore_all(machine: &Machine) -> Result<(), StepError> {
    for overridden in read(machine)? {
        let given = UserHome::of(machine, &overridden.user).map(|home| home.given_keys(machine)).unwrap_or_default();
        if given.iter().any(|line| key_in(line) == key_in(&overridden.line)) {
            overridden.put_back(machine)?;
        }
    }
    Ok(())
}

impl Overridden {
    /// As the first line, where it cannot be mistaken for one of the block.
    fn put_back(&self, machine: &Machine) -> Result<(), StepError> {
        let line = format!("{}\n", self.line);
        edit_keys(machine, &self.user, &self.path.path(), |text| {
            (!text.starts_with(line.as_bytes())).then(|| [line.as_bytes(), text].concat())
        })
    }
}

fn read(machine: &Machine) -> Result<Vec<Overridden>, StepError> {
    Ok(Ledger::on(machine).record(KEY)?.unwrap_or_default())
}
