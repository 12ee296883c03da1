//! Passes what a host keeps from one node to the next, when the host leaves its cluster and joins it again in one run.

use std::path::Path;

use muster_cloudinit::{AccountField, Item};
use serde::{Deserialize, Serialize};

use super::{Entry, List, Transition};
use crate::apply::steps::undo::{Account, Ledger};
use crate::apply::steps::{Machine, StepError};
use crate::node::records::{self, Loss};

/// The provider writes it before the agent starts.
const FILE: &str = "/var/lib/muster-host/handover.json";

/// It passes through the owner, and has no secrets.
#[derive(Serialize, Deserialize)]
pub(in crate::apply) struct Handover {
    created: Vec<Account>,
    entries: Vec<Entry>,
}

impl Handover {
    pub(in crate::apply) fn of(machine: &Machine, list: List, end: &Transition<'_>) -> Result<Self, StepError> {
        let mut entries = list.after(end).entries;
        entries.retain(|entry| match entry.effect.item {
            Item::User(_) | Item::Group(_) | Item::Home(_) | Item::Package(_) | Item::Creation { .. } => true,
            Item::Setting { field, .. } => field != AccountField::Password,
            Item::Command(_) | Item::Reload(_) => entry.effect.value.is_none(),
            _ => false,
        });
        Ok(Self { created: Ledger::on(machine).created_accounts()?, entries })
    }

    /// The homes of created accounts that somebody has deleted.
    pub(in crate::apply) fn homes_without_account(&self, machine: &Machine) -> Vec<&str> {
        let is_deleted = |user: &str| {
            Ledger::on(machine).has_created_user(user) && matches!(machine.directory().user(user), Ok(None))
        };
        let homes = self.entries.iter().filter_map(|entry| match (&entry.effect.item, &entry.effect.value) {
            (Item::Home(path), Some(user)) if is_deleted(user.expose()) => Some(path.as_str()),
            _ => None,
        });
        homes.filter(|path| machine.inside(path).exists()).collect()
    }
}

/// Adds the records of the host's former node, if there are any. Can be repeated after an interruption.
pub(in crate::apply) fn take_over(machine: &Machine, folder: &Path) -> Result<(), StepError> {
    let path = machine.inside(FILE);
    let handover = records::read_or_set_aside::<Handover>(&path, Loss::Other).map_err(StepError::read(&path))?;
    let Some(handover) = handover else { return Ok(()) };
    for account in &handover.created {
        Ledger::on(machine).record_creation(account)?;
    }

    let mut list = List::read(folder).map_err(StepError::Journal)?;
    handover.entries.into_iter().for_each(|entry| list.add(entry));
    list.write(folder).map_err(StepError::Journal)?;
    fs_err::remove_file(&path).map_err(StepError::write(&path))
}
