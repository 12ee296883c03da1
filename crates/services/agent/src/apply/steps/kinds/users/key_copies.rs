//! Finds the other lines from which sshd takes a key that leaves the cluster's block, and ends them with it. All functions
//! may block.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use muster_cloudinit::key_in;

use super::authorized_keys::edit_keys;
use super::home::UserHome;
use super::key_files::{self, KeyFile};
use crate::apply::steps::blocks::Block;
use crate::apply::steps::{Machine, StepError};

#[derive(Default)]
pub(in crate::apply) struct KeyCopies {
    user: String,
    /// Each key that leaves, or with its new line each that gets other options.
    changes: BTreeMap<String, Option<String>>,
    /// The files to edit, each with its keys.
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
        let mut restored = Vec::new();
        for line in given.iter().filter(|line| !wanted.contains(line)) {
            let Some(key) = key_in(line) else { continue };
            let successor = wanted.iter().find(|new| key_in(new) == Some(key));
            if successor.is_none_or(|new| options_of(new) != options_of(line)) {
                copies.changes.insert(key.to_owned(), successor.cloned());
                restored.extend(machine.terms().restores_key(user, line).then_some(key));
            }
        }
        if copies.changes.is_empty() {
            return Ok(copies);
        }

        let terms = machine.terms();
        for file in files_of(machine, user)? {
            let path = machine.path_on_node(&file.path);
            for key in copies.changed_keys_in(&file.text(machine)?) {
                let cause = match () {
                    () if restored.contains(&key.as_str()) => Cause::Revert,
                    () if terms.declares(&path, &key) => Cause::Declared,
                    () if terms.may_be_key_of_owner(&key) && may_admit_owner(machine, &file)? => Cause::NeededByOwner,
                    () if file.is_common => Cause::CommonFile,
                    () => {
                        copies.files.entry(file.path.clone()).or_default().push(key);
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
        for (path, keys) in &self.files {
            let edit = |line: &[u8]| match key_in(&String::from_utf8_lossy(line)).map(str::to_owned) {
                Some(key) if keys.contains(&key) => {
                    self.changes[&key].as_ref().map(|new| format!("{new}\n").into_bytes()).unwrap_or_default()
                }
                _ => line.to_vec(),
            };
            edit_keys(machine, &self.user, path, |text| Some(Block::find(text).with_other_lines(edit)))?;
        }
        Ok(())
    }

    /// Fails if sshd would still find a key that has left, other than where that is known.
    pub(super) fn verify(&self, machine: &Machine) -> Result<(), StepError> {
        if self.changes.is_empty() {
            return Ok(());
        }
        for file in files_of(machine, &self.user)? {
            let is_known = self.staying.contains_key(&machine.path_on_node(&file.path));
            let found = self.changed_keys_in(&file.text(machine)?);
            if !is_known && found.iter().any(|key| self.changes[key].is_none()) {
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
            format!("a removed key of {} stays in {path}, since {reason}", self.user)
        };
        (!self.staying.is_empty()).then(|| self.staying.iter().map(text).collect::<Vec<_>>().join("; "))
    }

    /// Whether a key stays although nobody has asked for that.
    pub(in crate::apply) fn has_unexpected_remainder(&self) -> bool {
        self.staying.values().any(|cause| *cause == Cause::CommonFile)
    }

    /// Those that the text has outside of the block, unless with their new options.
    fn changed_keys_in(&self, text: &str) -> Vec<String> {
        let others = Block::find(text.as_bytes()).other_lines();
        let is_changed = |line: &&str| match key_in(line).and_then(|key| self.changes.get(key)) {
            Some(Some(new)) => options_of(new) != options_of(line),
            successor => successor.is_some(),
        };
        String::from_utf8_lossy(&others).lines().filter(is_changed).filter_map(key_in).map(str::to_owned).collect()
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
            found.extend(copies.changed_keys_in(&file.text(machine)?));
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
    let terms = machine.terms();
    if terms.may_be_owner(machine, &file.account) {
        return Ok(true);
    }
    terms.login_account().map_or(Ok(false), |owner| Ok(file.is_shared(&files_of(machine, owner)?)))
}

/// The words before the key.
fn options_of(line: &str) -> Vec<&str> {
    line.split_whitespace().take_while(|word| !word.starts_with("AAAA")).collect()
}
