//! Finds the other lines from which sshd takes a key of the cluster's block. They end with the key, and give way to its
//! options. All functions may block.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use muster_api::OwnerLogin;
use muster_cloudinit::key_in;

use super::authorized_keys::edit_keys;
use super::home::UserHome;
use super::key_files::{self, KeyFile};
use super::overridden_keys::{self, Overridden};
use crate::apply::steps::blocks::Block;
use crate::apply::steps::grants::sudo::may_be_owner;
use crate::apply::steps::kinds::software::installed::Name;
use crate::apply::steps::undo::takeover::spared;
use crate::apply::steps::{Machine, StepError};

#[derive(Default)]
pub(in crate::apply) struct KeyCopies {
    user: String,
    /// Each key that leaves, or with its line each whose options matter.
    changes: BTreeMap<String, Option<String>>,
    /// The keys that a revert takes out of the block, and leaves to the host.
    restored: Vec<String>,
    /// The files to edit, each with the lines that it loses.
    files: BTreeMap<PathBuf, Vec<String>>,
    /// The paths of the files that keep such a key, each with the cause.
    staying: BTreeMap<String, Cause>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Revert,
    Declared,
    NeededByOwner,
    CommonFile,
}

impl KeyCopies {
    /// For the keys that the account's block has now, and is to have next.
    pub(in crate::apply) fn find(machine: &Machine, user: &str, wanted: &[String]) -> Result<Self, StepError> {
        let mut copies = Self { user: user.to_owned(), ..Self::default() };
        let given = UserHome::of(machine, user)?.given_keys(machine);
        let restricted = wanted.iter().filter(|line| has_options(line));
        copies.changes.extend(restricted.filter_map(|line| Some((key_in(line)?.to_owned(), Some(line.clone())))));
        for line in given.iter().filter(|line| !wanted.contains(line)) {
            let Some(key) = key_in(line) else { continue };
            let successor = wanted.iter().find(|new| key_in(new) == Some(key));
            if successor.is_none_or(|new| options_of(new) != options_of(line)) {
                copies.changes.insert(key.to_owned(), successor.cloned());
                copies.restored.extend(machine.terms().restores_key(user, line).then(|| key.to_owned()));
            }
        }
        if copies.changes.is_empty() {
            return Ok(copies);
        }

        let terms = machine.terms();
        for file in files_of(machine, user)? {
            let path = machine.path_on_node(&file.path);
            for (key, line) in copies.changed_keys_in(&file.text(machine)?) {
                let cause = match () {
                    () if copies.restored.contains(&key) => Cause::Revert,
                    () if terms.declares(&path, &key) => Cause::Declared,
                    () if terms.may_be_key_of_owner(&key) && may_admit_owner(machine, &file)? => Cause::NeededByOwner,
                    () if file.is_common => Cause::CommonFile,
                    () => {
                        copies.files.entry(file.path.clone()).or_default().push(line);
                        continue;
                    }
                };
                copies.staying.insert(path.clone(), cause);
            }
        }
        Ok(copies)
    }

    /// Must precede the change of the block, which alone says that the keys were the cluster's.
    pub(super) fn end(&self, machine: &Machine) -> Result<(), StepError> {
        if self.changes.is_empty() {
            return Ok(());
        }
        let leaving: Vec<&str> =
            self.changes.iter().filter(|(_, line)| line.is_none()).map(|(key, _)| &**key).collect();
        for (path, lines) in &self.files {
            let staying = lines.iter().filter(|line| key_in(line).is_some_and(|key| !leaving.contains(&key)));
            let overridden =
                |line: &String| Overridden { user: self.user.clone(), path: Name::of(path), line: line.clone() };
            overridden_keys::add(machine, staying.map(overridden).collect())?;

            let stays = |line: &[u8]| lines.iter().all(|own| own != String::from_utf8_lossy(line).trim());
            edit_keys(machine, &self.user, path, |text| Some(Block::find(text).with_other_lines(stays)))?;
        }
        if !leaving.is_empty() && self.staying.values().any(|cause| *cause == Cause::NeededByOwner) {
            spared::add(machine, &self.user)?;
        }
        overridden_keys::release(machine, &self.user, &leaving, &self.restored)
    }

    /// The files that have to lose a line.
    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.keys()
    }

    /// Fails if sshd would still find a key that has left, other than where that is known.
    pub(super) fn verify(&self, machine: &Machine) -> Result<(), StepError> {
        if self.changes.is_empty() {
            return Ok(());
        }
        for file in files_of(machine, &self.user)? {
            let is_known = self.staying.contains_key(&machine.path_on_node(&file.path));
            let found = self.changed_keys_in(&file.text(machine)?);
            if !is_known && found.iter().any(|(key, _)| self.changes[key].is_none() && !self.restored.contains(key)) {
                return Err(StepError::write(&file.path)(io::Error::other("it still has a key that was removed")));
            }
        }
        Ok(())
    }

    /// Says where keys stay that leave the block.
    pub(in crate::apply) fn remaining(&self) -> Option<String> {
        let text = |(path, cause): (&String, &Cause)| {
            let reason = match cause {
                Cause::Revert => "the host had it before",
                Cause::Declared => "the cluster file declares it there",
                Cause::NeededByOwner => "Muster may log in with it",
                Cause::CommonFile => "sshd reads that file for all accounts",
            };
            format!("a key of {} stays as it is in {path}, since {reason}", self.user)
        };
        (!self.staying.is_empty()).then(|| self.staying.iter().map(text).collect::<Vec<_>>().join("; "))
    }

    /// Whether a key stays although nobody has asked for that.
    pub(in crate::apply) fn has_unexpected_remainder(&self) -> bool {
        self.staying.values().any(|cause| *cause == Cause::CommonFile)
    }

    /// Those that the text has outside of the block, unless with their new options; each with its line.
    fn changed_keys_in(&self, text: &str) -> Vec<(String, String)> {
        let others = Block::find(text.as_bytes()).other_lines();
        let is_changed = |line: &&str| match key_in(line).and_then(|key| self.changes.get(key)) {
            Some(Some(new)) => options_of(new) != options_of(line),
            successor => successor.is_some(),
        };
        let with_key = |line: &str| Some((key_in(line)?.to_owned(), line.trim().to_owned()));
        String::from_utf8_lossy(&others).lines().filter(is_changed).filter_map(with_key).collect()
    }
}

/// How many of these keys the account has from the host, and not from the cluster's block.
pub(super) fn count_of_host(machine: &Machine, user: &str, wanted: &[String]) -> Result<usize, StepError> {
    let given = UserHome::of(machine, user)?.given_keys(machine);
    let new = wanted.iter().filter(|line| !given.contains(line)).filter_map(|line| key_in(line));
    let copies = KeyCopies { changes: new.map(|key| (key.to_owned(), None)).collect(), ..KeyCopies::default() };
    let mut found = std::collections::BTreeSet::new();
    if !copies.changes.is_empty() {
        for file in files_of(machine, user)? {
            found.extend(copies.changed_keys_in(&file.text(machine)?).into_iter().map(|(key, _)| key));
        }
    }
    Ok(found.len())
}

fn files_of(machine: &Machine, user: &str) -> Result<Vec<KeyFile>, StepError> {
    let mut problems = Vec::new();
    let files = key_files::of_accounts(machine, &[user.to_owned()], &mut problems);
    problems.pop().map_or(Ok(files), |reason| Err(StepError::Lookup { name: user.to_owned(), reason }))
}

/// The owner's account may have the same file through a link or a common home.
fn may_admit_owner(machine: &Machine, file: &KeyFile) -> Result<bool, StepError> {
    match machine.terms().login() {
        OwnerLogin::Account { name, .. } if *name != file.account => Ok(file.is_shared(&files_of(machine, name)?)),
        _ => Ok(may_be_owner(machine, &file.account)),
    }
}

/// Whether more than its type precedes the key.
pub(super) fn has_options(line: &str) -> bool {
    options_of(line).len() > 1
}

/// The words before the key.
fn options_of(line: &str) -> Vec<&str> {
    line.split_whitespace().take_while(|word| !word.starts_with("AAAA")).collect()
}
