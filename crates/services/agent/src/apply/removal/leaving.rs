//! Undoes the items of a host that leaves its cluster, like those of an edit after which the document is empty.

use muster_api::Origins;
use muster_cloudinit::{Effect, Item};

use super::Stage;
use super::list::{Entry, List, MAY_DELETE_DATA, Transition};
use crate::apply::steps::StepError;
use crate::apply::steps::kinds::unit;
use crate::apply::steps::kinds::users::overridden_keys;
use crate::apply::steps::undo::{self, Assessment, Ledger, Restored, SharedFiles, Undoer};

const BY_LEDGER: &str = "it is undone or listed with the remaining records of the ledger";

impl List {
    /// Also undoes what earlier edits have kept. `None` only for `SharedFiles::Undecided`.
    pub(in crate::apply) async fn undo_for_good(
        self,
        transition: &Transition<'_>,
        undoer: &Undoer<'_>,
        shared: SharedFiles,
    ) -> Result<Option<Restored>, StepError> {
        let origins = &Origins { is_protected: self.origins.is_protected, ..Origins::default() };
        let mut list = self.after(&Transition { origins, ..*transition });
        let mut remaining = list.select_for_leaving(undoer)?;
        let keys = overridden_keys::restore_all(undoer.machine).err();
        remaining.extend(keys.map(|error| format!("lines of keys that the host had: {}", error.one_line())));
        let mut report = |entry: &Entry, undone: Result<bool, StepError>| {
            // The record of a file is tried again below.
            if let Err(error) = undone
                && !is_in_ledger(&entry.effect.item)
            {
                remaining.push(format!("{} of {}: {}", entry.effect.item, entry.effect.step, error.one_line()));
            }
            true
        };
        for stage in [Stage::Access, Stage::BeforeSteps, Stage::AfterSteps] {
            list.undo_stage(undoer, stage, &mut report).await;
        }

        for entry in list.left(&[]).iter().filter(|entry| entry.is_shared && !is_in_ledger(&entry.effect.item)) {
            if shared == SharedFiles::Undo {
                report(entry, list.undo(undoer, entry, super::Cause::LeftCluster).await);
            }
        }
        let Some(mut restored) = undo::restore(undoer.machine, shared).await? else { return Ok(None) };
        list.entries.retain(|entry| !is_in_ledger(&entry.effect.item));
        // The password for sudo may have changed, so a repetition could fail.
        let reloaded = list.run_reloads(undoer).await;
        list.undo_stage(undoer, Stage::AfterFiles, &mut report).await;
        let units = unit::takeover::restore_ended(undoer.machine).await;
        remaining.extend(units.unwrap_or_else(|error| vec![format!("the former units: {}", error.one_line())]));

        remaining.extend(reloaded.err().map(|error| format!("the reloads of removed files: {}", error.one_line())));
        remaining.extend(list.entries.iter().filter_map(|entry| unrecorded_remainder(undoer, entry)));
        restored.note(remaining);
        Ok(Some(restored))
    }

    /// Makes the entries due that can go before the ledger's other records. Rights and passwords go last, since a
    /// repetition after an error needs them. Returns what remains, for people.
    fn select_for_leaving(&mut self, undoer: &Undoer<'_>) -> Result<Vec<String>, StepError> {
        // A unit must stop before the ledger deletes its file, also if the list does not have it.
        let defined = Ledger::on(undoer.machine).defined_units()?;
        for item in defined.iter().cloned().map(Item::Unit) {
            if !self.has(&item) {
                self.add(Entry::kept_for(
                    BY_LEDGER,
                    Effect { item, step: "write_files".to_owned(), value: None },
                    None,
                ));
            }
        }

        let mut remaining = Vec::new();
        for entry in &mut self.entries {
            let item = &entry.effect.item;
            if entry.is_for_data
                && let Some(saved) = undoer.save_for_good(item)?
            {
                remaining.push(format!("{}: a copy of a file that the data on this host may need", saved.display()));
            }
            if entry.effect.has_undo() && entry.reason.as_deref() == Some(MAY_DELETE_DATA) {
                remaining.push(format!("the effects of {}, whose `undo` could delete data", entry.effect.step));
            }
            let is_due = match item {
                Item::Command(_) | Item::Reload(_) | Item::Ensured(_) => {
                    entry.effect.has_undo() && entry.reason.is_none()
                }
                Item::Unit(name) => entry.recipe.is_some() || defined.contains(name),
                Item::UnitState(_)
                | Item::Software { .. }
                | Item::Attribute { .. }
                | Item::Link(_)
                | Item::Line { .. }
                | Item::Hold(_)
                | Item::AbsentPackage(_) => true,
                Item::File(_) | Item::Copy { .. } => !item.is_list_of_rights() && !undoer.is_shared(item),
                _ => item.gives_access(),
            };
            entry.reason = (!is_due).then(|| BY_LEDGER.to_owned());
        }
        Ok(remaining)
    }
}

/// Whether the ledger's remaining records undo or list it. Other items have records of their kinds.
fn is_in_ledger(item: &Item) -> bool {
    item.path().is_some() && !matches!(item, Item::Attribute { .. } | Item::Link(_) | Item::Line { .. })
}

/// Describes what stays, and what neither the ledger nor the provider lists.
fn unrecorded_remainder(undoer: &Undoer<'_>, entry: &Entry) -> Option<String> {
    let item = &entry.effect.item;
    if !matches!(
        item,
        Item::Software { .. }
            | Item::FailedReload(_)
            | Item::Processes(_)
            | Item::UnitState(_)
            | Item::Attribute { .. }
            | Item::Link(_)
            | Item::Line { .. }
            | Item::AbsentPackage(_)
            | Item::Ensured(_)
    ) {
        return None;
    }
    let reason = match undoer.assess(&entry.effect).ok()? {
        Assessment::Stays(reason) | Assessment::OnRequest(reason) => reason,
        Assessment::Undo(_) if matches!(item, Item::Ensured(_)) => "its `undo` has not run",
        Assessment::Undo(_) | Assessment::TakeOut(_) | Assessment::Shared => {
            entry.reason.as_deref().filter(|reason| *reason != BY_LEDGER)?
        }
        Assessment::Gone | Assessment::WithFolder => return None,
    };
    Some(format!("{item}: {}", entry.kept(reason).reason))
}
