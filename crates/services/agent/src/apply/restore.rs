//! Undoes the configuration of an existing host that leaves its cluster. The agent must not run.

use std::collections::BTreeSet;
use std::path::Path;

use muster_api::{Origins, OwnerLogin};
use muster_cloudinit::{CloudConfig, Grant, StepKind, parse_document};
use muster_types::NodeName;

use super::journal::Journal;
use super::removal::{Handover, List, Transition};
use super::steps::undo::takeover::Occasion;
use super::steps::undo::{self, Restored, SharedFiles, Undoer};
use super::steps::{Grants, Machine, StepError, StoredDocument, Terms, expire, given_by};
use crate::migrations;
use crate::node::records::DamagedRecords;

/// The access that the last document of the host has given.
struct LastDocument(BTreeSet<Grant>);

/// Can be repeated after an error, which is one line with its hint. `None` only for `SharedFiles::Undecided`.
/// `login` is the account with which the owner logs in, if that is known.
pub async fn restore_host(shared: SharedFiles, login: Option<String>) -> Result<Option<Restored>, String> {
    let machine = Machine::new("/".into(), NodeName::new("host").expect("it is a valid name"));
    let state_dir = Path::new("/var/lib/muster");
    migrations::before_leaving(&machine, state_dir).map_err(|error| error.to_string())?;
    if shared == SharedFiles::Undecided && undo::has_shared_files(&machine).map_err(|error| error.one_line())? {
        return Ok(None);
    }

    // Without the document, more files count as changed by others, and are kept.
    let folder = &state_dir.join("apply");
    let (facts, text) =
        Journal::open(folder).map(|(journal, text)| (journal.facts().clone(), text)).unwrap_or_default();
    let document = text.and_then(|text| parse_document(&text).ok()).unwrap_or_default();
    let steps = document.steps;
    let earlier = List::read(folder).map_err(|error| muster_stdx::chain(&error))?;
    let nothing = CloudConfig { prunes: true, ..CloudConfig::default() };
    let transition = Transition {
        machine: &machine,
        old: &steps,
        facts: &facts,
        new: &nothing,
        carried: &[],
        origins: &Origins::default(),
    };
    let undoer = Undoer { machine: &machine, folder, wanted: &[], occasion: Occasion::Return };
    let handover = Handover::of(&machine, earlier.clone(), &transition).map_err(|error| error.one_line())?;
    undo::Ledger::on(&machine).remember_created_users().map_err(|error| error.one_line())?;
    let login = login.map_or(OwnerLogin::Unknown, |name| OwnerLogin::Account { name, key: None });
    machine.set_terms(Terms::new(login, &[]));
    let last = LastDocument(given_by(&machine, &steps));
    let grants = Grants { machine: &machine, path: &folder.join("grants"), document: &last };
    let leaving = grants.leaving_accounts().map_err(|error| error.one_line())?;
    let has_filter = crate::port_filter::has_settings();
    let restored = earlier.clone().undo_for_good(&transition, &undoer, shared).await;
    let Some(mut restored) = restored.map_err(|error| error.one_line())? else { return Ok(None) };
    restored.note(expire_all(&machine, &leaving).await.map_err(|error| error.one_line())?);
    if has_filter {
        // The `undo` of its step has not run if the agent has loaded the filter. A machine that cannot filter has nothing to remove.
        crate::port_filter::unload().ok();
    }
    crate::certificates::remove_all(state_dir, Path::new("/")).await?;
    restored.note(crate::resources::backups::remove_leftovers(Path::new("/")).err().map(|error| error.to_string()));

    restored.handover = serde_json::to_string(&handover).map_err(|error| error.to_string())?;
    let damaged = DamagedRecords::of(folder).list().map_err(|error| error.to_string())?;
    restored.note(damaged.iter().map(|(name, _)| format!("whatever only the damaged record {name} has listed")));
    let (mut homes, had_commands) = earlier.lasting();
    homes.extend(handover.homes_without_account(&machine));
    homes.sort_unstable();
    homes.dedup();
    restored.note(homes.into_iter().map(|home| format!("{home}: a home that the cluster has created")));
    let mut lasting = steps.iter().filter(|step| step.undo.is_none());
    if had_commands
        || lasting.any(|step| matches!(step.kind, StepKind::Command(_) | StepKind::Reload(_) | StepKind::Upgrade(_)))
    {
        restored.note(["whatever the commands of the configuration have changed".to_owned()]);
    }
    Ok(Some(restored))
}

/// Lets the accounts expire, which also ends the keys that their users have added. Returns what remains, for people.
async fn expire_all(machine: &Machine, users: &[String]) -> Result<Vec<String>, StepError> {
    for user in users {
        expire(machine, user).await?;
    }
    let mut remaining = undo::Ledger::on(machine).remaining_passwords(users)?;
    if !users.is_empty() {
        let names = users.join(", ");
        remaining.push(format!("the expired accounts {names}; `usermod --expiredate '' NAME` lets one log in again"));
    }
    Ok(remaining)
}

impl StoredDocument for LastDocument {
    fn given_access(&self) -> BTreeSet<Grant> {
        self.0.clone()
    }

    /// No later run could repair the list.
    fn has_succeeded(&self) -> bool {
        true
    }
}
