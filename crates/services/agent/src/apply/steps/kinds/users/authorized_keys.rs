//! Maintains the cluster's SSH keys of an account.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use muster_api::{Difference, Notice};
use muster_cloudinit::{AuthorizedKeys, Item, key_in};

use super::home::{KEYS_FILE, UserHome};
use super::key_copies::{self, KeyCopies};
use crate::apply::journal::StepDetails;
use crate::apply::steps::blocks::{Block, with_block};
use crate::apply::steps::files::{Ids, read, write};
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, line_differences, unless};
use crate::apply::steps::undo::{FileUser, Ledger, has_entries, takeover};
use crate::apply::steps::{Applied, Context, Machine, StepError};

#[async_trait]
impl Applies for AuthorizedKeys {
    fn observe(&self, machine: &Machine, _: Option<&StepDetails>) -> Observation {
        differences(machine, &self.user, &self.keys)
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast { notices: notices(machine, &self.user, &self.keys), ..Forecast::default() }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        ensure_authorized_keys(context.machine, self).map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: ["ssh_authorized_keys: [ssh-ed25519 AAAAone]", "ssh_authorized_keys: [ssh-ed25519 AAAAtwo]"],
            setup: "",
            existing: "mkdir root/.ssh; echo ssh-rsa theirs > root/.ssh/authorized_keys",
            by_hand: "sed -i /AAAA/d root/.ssh/authorized_keys",
            probe: "grep -o 'AAAA.*' root/.ssh/authorized_keys | uniq",
            shows: ["AAAAone", "AAAAtwo"],
            kept: &[],
        }
    }
}

pub(super) fn differences(machine: &Machine, user: &str, keys: &[String]) -> Observation {
    let Some(account) = machine.directory().user(user)? else {
        return Ok(line_differences(&format!("~{user}/{KEYS_FILE}"), "the key", b"", keys));
    };
    let place = UserHome::of(machine, user)?;
    if place.authorizes(machine, keys)? {
        if !keys.iter().any(|line| key_copies::has_options(line)) {
            return Ok(Vec::new());
        }
        let text = "has a declared key without its options, and loses that line";
        let copies = KeyCopies::find(machine, user, keys)?;
        return Ok(copies.paths().map(|path| Difference::new(machine.path_on_node(path), text)).collect());
    }
    let _user = place.file_user();
    let text = read(&place.keys_file(machine)?)?.unwrap_or_default();
    let path = format!("{}/{KEYS_FILE}", account.home);
    let mut differences = line_differences(&path, "the key", &Block::find(&text).other_than(&[]), keys);
    differences.extend(unless(!differences.is_empty(), &path, "is written again, with the same keys"));
    Ok(differences)
}

/// What a plan says about the keys that the host has by itself. The step reports files that cannot be read.
pub(super) fn notices(machine: &Machine, user: &str, keys: &[String]) -> Vec<Notice> {
    let item = Item::KeysFile(user.to_owned());
    let mut notices = Vec::new();
    if Ledger::of(machine).is_some()
        && let Ok(count @ 1..) = key_copies::count_of_host(machine, user, keys)
    {
        let what = if count == 1 { "a key".to_owned() } else { format!("{count} keys") };
        notices.push(takeover::notice(&item, &format!("{what} that the account has")));
    }
    if let Ok(copies) = KeyCopies::find(machine, user, keys)
        && let Some(effect) = copies.remaining()
    {
        notices.push(Notice::new(item.to_string(), effect).interrupting_if(copies.has_unexpected_remainder()));
    }
    notices
}

/// Gives the account these keys. Those that the cluster gave before also leave the other lines that sshd reads.
pub(super) fn set_keys(machine: &Machine, user: &str, keys: &[String]) -> Result<bool, StepError> {
    let copies = KeyCopies::find(machine, user, keys)?;
    let has_changed = replace_block(machine, user, &copies, keys)?;
    if let Some(text) = copies.remaining().filter(|_| !machine.terms().is_revert()) {
        machine.warn(text);
    }
    Ok(has_changed)
}

fn replace_block(machine: &Machine, user: &str, copies: &KeyCopies, keys: &[String]) -> Result<bool, StepError> {
    copies.end(machine)?;
    let has_changed = UserHome::of(machine, user)?.authorize(machine, keys)?;
    copies.verify(machine).map(|()| has_changed || copies.paths().next().is_some())
}

/// Whether other nodes may see the file with this user's keys.
pub(in crate::apply) fn has_shared_keys(machine: &Machine, user: &str) -> bool {
    UserHome::of(machine, user).is_ok_and(|place| Ledger::on(machine).is_shared(&place.home.join(KEYS_FILE)))
}

pub(in crate::apply) fn ensure_authorized_keys(machine: &Machine, keys: &AuthorizedKeys) -> Result<bool, StepError> {
    set_keys(machine, &keys.user, &keys.keys)
}

/// Unlike a step without keys, this fails if the file cannot be read. Returns where keys remain, for people.
pub(in crate::apply) fn revoke_keys(machine: &Machine, user: &str) -> Result<Option<String>, StepError> {
    read_keys(machine, &UserHome::of(machine, user)?)?;
    let copies = KeyCopies::find(machine, user, &[])?;
    replace_block(machine, user, &copies, &[]).map(|_| copies.remaining())
}

/// For an account that is not the cluster's, and so stays open.
pub(in crate::apply) fn warn_of_other_keys(machine: &Machine, user: &str) -> Result<(), StepError> {
    if machine.directory().user(user)?.is_none() {
        return Ok(());
    }
    let (path, text) = read_keys(machine, &UserHome::of(machine, user)?)?;
    if has_entries(&with_block(&text, &[])) {
        machine.warn(format!("{user} keeps the keys in {} that the cluster has not given", path.display()));
    }
    for program in super::key_files::key_commands(machine) {
        machine.warn(format!("sshd also takes keys from {program}, so it is unknown which of them {user} keeps"));
    }
    Ok(())
}

fn read_keys(machine: &Machine, place: &UserHome) -> Result<(PathBuf, Vec<u8>), StepError> {
    let _user = place.file_user();
    let path = place.keys_file(machine)?;
    let text = read(&path)?.unwrap_or_default();
    Ok((path, text))
}

/// Removes the cluster's keys that are not `wanted`, and adds none. A `needed` key stays.
pub(in crate::apply) fn restrict_keys(
    machine: &Machine,
    user: &str,
    wanted: &[String],
    needed: Option<&str>,
) -> Result<(), StepError> {
    let place = UserHome::of(machine, user)?;
    let (_, text) = read_keys(machine, &place)?;
    let given = Block::find(&text).other_than(&[]);
    let given: Vec<String> = String::from_utf8_lossy(&given).lines().map(str::to_owned).collect();

    let mut staying = given.clone();
    staying.retain(|line| wanted.contains(line) || needed.is_some_and(|key| line.contains(key)));
    if staying != given {
        // The host's line for a key that is still to come must stay until the block has that key.
        let continued = wanted.iter().filter(|new| given.iter().any(|old| key_in(old) == key_in(new)));
        let copies = KeyCopies::find(machine, user, &continued.chain(&staying).cloned().collect::<Vec<_>>())?;
        replace_block(machine, user, &copies, &staying)?;
    }
    Ok(())
}

/// Reads a file with keys of this user, and writes what `change` returns. Nothing is recorded, so no removal undoes it.
pub(in crate::apply) fn edit_keys(
    machine: &Machine,
    user: &str,
    path: &Path,
    change: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
) -> Result<(), StepError> {
    let place = UserHome::of(machine, user)?;
    let _user = FileUser::if_root_is_denied(path, place.ids.group);
    if path
        .symlink_metadata()
        .is_err_and(|error| matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory))
    {
        return Ok(());
    }
    let path = place.resolved(machine, path)?;
    let Some(changed) = read(&path)?.and_then(|text| change(&text)) else { return Ok(()) };
    let found = fs_err::symlink_metadata(&path).map_err(StepError::read(&path))?;
    let ids = Ids { user: Some(found.uid()), group: Some(found.gid()) };
    write(machine, &path, &changed, (found.mode() & 0o777, ids)).map(drop)
}
