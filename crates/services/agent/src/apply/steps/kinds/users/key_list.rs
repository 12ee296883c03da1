//! Lists the SSH keys of all accounts of a node, also of those in a directory, and says where it could not look. It blocks.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use muster_api::access::{FoundKey, NodeKeys};
use muster_types::fold_names;

use super::{key_files, people};
use crate::apply::steps::Machine;
use crate::apply::steps::accounts::Accounts;

/// Reading a home may mount it, so the homes of a large directory are left alone.
const DIRECTORY_ACCOUNTS_MAX: usize = 500;
/// Half of the time for which the owner waits.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Unless they are told otherwise, these services list none of their accounts.
const UNLISTING: [&str; 2] = ["sss", "winbind"];
/// Well below the size of an answer that the owner reads.
const KEYS_BYTES_MAX: usize = 3 << 20;
/// The names of the fields, and the fingerprint.
const ENTRY_BYTES: usize = 128;

/// The accounts of directories whose files can be read.
#[derive(Default)]
struct DirectoryAccounts {
    names: BTreeSet<String>,
    gaps: Vec<String>,
}

/// `users` are searched even if their directory does not list them.
pub(in crate::apply) fn list(machine: &Machine, users: &BTreeSet<String>) -> NodeKeys {
    let DirectoryAccounts { names, gaps } = search_in_time(machine, users);
    let mut listed = NodeKeys { gaps, key_commands: key_files::key_commands(machine), ..NodeKeys::default() };
    let names = key_files::account_names(machine, &(users | &names), &mut listed.problems);
    match Accounts::load(machine) {
        Ok(accounts) => {
            let found = names.iter().filter_map(|name| machine.directory().user(name).ok().flatten());
            listed.accounts = found.map(|user| (user.name.clone(), people::state_of(&user, &accounts))).collect();
        }
        Err(error) => listed.problems.push(error.one_line()),
    }

    let size = |key: &FoundKey| ENTRY_BYTES + key.account.len() + key.key.len() + key.comment.len();
    let mut room = KEYS_BYTES_MAX;
    for file in key_files::of_accounts(machine, &names, &mut listed.problems) {
        match file.keys(machine) {
            Ok(keys) if let Some(rest) = room.checked_sub(keys.iter().map(size).sum()) => {
                room = rest;
                listed.keys.extend(keys);
            }
            Ok(_) => listed.problems.push(format!("the keys of {} are too many for one list", file.account)),
            Err(error) => listed.problems.push(error.one_line()),
        }
    }
    listed
}

/// A home whose server does not answer blocks the thread that reads it.
fn search_in_time(machine: &Machine, users: &BTreeSet<String>) -> DirectoryAccounts {
    if machine.directory().sources().is_empty() {
        return DirectoryAccounts::default();
    }
    let (sender, receiver) = mpsc::sync_channel(1);
    let (machine, users) = (machine.clone(), users.clone());
    // If the thread does not start, the channel closes.
    std::thread::Builder::new().spawn(move || sender.send(search(&machine, &users)).ok()).ok();

    receiver.recv_timeout(DIRECTORY_TIMEOUT).unwrap_or_else(|_| {
        let gap = "the accounts of the directory were not searched: it, or a server of homes, does not answer in time";
        DirectoryAccounts { names: BTreeSet::new(), gaps: vec![gap.to_owned()] }
    })
}

fn search(machine: &Machine, users: &BTreeSet<String>) -> DirectoryAccounts {
    let mut found = candidates(machine, users);
    let names: Vec<String> = found.names.iter().cloned().collect();
    let files = key_files::of_accounts(machine, &names, &mut Vec::new());
    let unreadable: BTreeSet<String> =
        files.into_iter().filter(|file| file.keys(machine).is_err()).map(|file| file.account).collect();
    if !unreadable.is_empty() {
        found.gaps.push(format!("the keys of {} cannot be read", fold_names(unreadable.iter().map(String::as_str))));
        found.names = &found.names - &unreadable;
    }
    found
}

/// The accounts that the directories list. If that may not be all, also those that are named like a folder of homes.
fn candidates(machine: &Machine, users: &BTreeSet<String>) -> DirectoryAccounts {
    let (directory, mut found) = (machine.directory(), DirectoryAccounts::default());
    let listed = directory.listed_users().unwrap_or_default();
    let is_complete = !listed.is_empty()
        && listed.len() < DIRECTORY_ACCOUNTS_MAX
        && !directory.sources().iter().any(|source| UNLISTING.contains(&source.as_str()));
    if listed.len() < DIRECTORY_ACCOUNTS_MAX {
        for user in listed {
            found.names.insert(user.name.clone());
            directory.remember(user);
        }
    }
    if is_complete {
        return found;
    }

    let of_directory = |name: &str| directory.user(name).ok().flatten().filter(|user| !user.is_local);
    let known = users.iter().chain(&found.names).filter_map(|name| of_directory(name));
    let parents = known.filter_map(|user| Some(Path::new(&user.home).parent()?.to_str()?.to_owned()));
    let folders: BTreeSet<String> = parents.chain(["/home".to_owned()]).filter(|it| it.starts_with('/')).collect();

    let entries = folders.iter().filter_map(|folder| fs_err::read_dir(machine.inside(folder)).ok()).flatten().flatten();
    let names: Vec<String> =
        entries.filter_map(|entry| entry.file_name().into_string().ok()).take(DIRECTORY_ACCOUNTS_MAX).collect();
    let folders = folders.into_iter().collect::<Vec<_>>().join(", ");
    if names.len() < DIRECTORY_ACCOUNTS_MAX {
        found.names.extend(names.iter().filter_map(|name| Some(of_directory(name)?.name)));
        found.gaps.push(format!("accounts of the directory were searched only if their homes are in {folders}"));
    } else {
        found.gaps.push(format!("the accounts of the directory were not searched: there are too many in {folders}"));
    }
    found
}
