//! Finds the access that an edit ends, and takes it out of an earlier document to which a node returns.
//!
//! Nodes store these types, so later versions must be able to read them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::document::CloudConfig;
use crate::fingerprint;
use crate::grants::{GrantKind, ended_passwords, revoked};
use crate::step::{FileStep, Lock, Step, StepKind, User};

/// The access that earlier documents must not give again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld(BTreeSet<Entry>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Entry {
    /// `None` if a line of a file does not name a single user.
    user: Option<String>,
    access: Access,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Access {
    Key(String),
    Sudo(String),
    Membership(String),
    PrimaryGroup(String),
    /// The hash of the step that sets the password.
    Password(String),
    KeyInFile {
        path: String,
        line: String,
    },
    SudoInFile {
        path: String,
        line: String,
    },
    /// The edit locks the password.
    Lock,
    /// The edit lets the account expire on this day.
    Expiry(i64),
    /// The edit gives the account this shell, which refuses log-ins.
    Shell(String),
}

impl Entry {
    fn of(user: &str, access: Access) -> Self {
        Self { user: Some(user.to_owned()), access }
    }

    fn path(&self) -> Option<&str> {
        match &self.access {
            Access::KeyInFile { path, .. } | Access::SudoInFile { path, .. } => Some(path),
            _ => None,
        }
    }
}

impl Withheld {
    /// The access that the `old` steps give, and the `new` ones end. `prunes` is that of the new document.
    pub fn between(old: &[Step], new: &[Step], prunes: bool) -> Self {
        let is_managed = |path: &str| {
            new.iter().any(|step| match &step.kind {
                StepKind::File(FileStep { path: other, .. }) | StepKind::Absent(other) => other == path,
                _ => false,
            })
        };
        let mut ended = &rights(old) - &rights(new);
        ended.retain(|entry| prunes || entry.path().is_none_or(is_managed));
        ended.extend(&restrictions(new) - &restrictions(old));

        let mut users = ended_passwords(old, new, prunes);
        let passwords = revoked(old, new).into_iter().filter(|grant| grant.kind == GrantKind::Password);
        users.extend(passwords.map(|grant| grant.user));
        for step in old {
            if let StepKind::Password(password) = &step.kind
                && users.contains(&password.user)
                && new.iter().all(|other| other.hash != step.hash)
            {
                ended.insert(Entry::of(&password.user, Access::Password(step.hash.to_string())));
            }
        }
        Self(ended)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether some of it ends only when steps run, and not by a revocation of grants.
    pub fn needs_steps(&self) -> bool {
        self.0.iter().any(|entry| {
            entry.path().is_some() || matches!(entry.access, Access::Lock | Access::Expiry(_) | Access::Shell(_))
        })
    }

    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Leaves out what the owner of a host may need to log in and to use sudo. An empty `key` stands for any key.
    pub fn spare(&mut self, may_be_owner: impl Fn(&str) -> bool, key: &str) {
        self.0.retain(|entry| {
            let is_other_key = match &entry.access {
                Access::Key(line) | Access::KeyInFile { line, .. } => !line.contains(key),
                _ => false,
            };
            is_other_key || entry.user.as_deref().is_some_and(|user| !may_be_owner(user))
        });
    }

    /// Takes this access out of a document. Returns the ids of the steps that were changed or dropped.
    pub fn restrict(&self, document: &mut CloudConfig) -> Vec<String> {
        let mut changed = Vec::new();
        if self.is_empty() {
            return changed;
        }
        document.steps.retain_mut(|step| {
            let before = step.kind.clone();
            let stays = self.restrict_step(step);
            if !stays || step.kind != before {
                step.hash = fingerprint::of(&step.kind);
                changed.push(step.id.to_string());
            }
            stays
        });
        changed
    }

    /// Returns false if nothing is left of the step.
    fn restrict_step(&self, step: &mut Step) -> bool {
        match &mut step.kind {
            StepKind::User(user) => self.restrict_user(user),
            StepKind::Group(group) => {
                group.members.retain(|user| !self.has(user, Access::Membership(group.name.clone())));
            }
            StepKind::AuthorizedKeys(keys) => keys.keys.retain(|key| !self.has(&keys.user, Access::Key(key.clone()))),
            StepKind::Password(password) => {
                if self.has(&password.user, Access::Lock) {
                    password.lock = Lock::Locked;
                }
                return !self.has(&password.user, Access::Password(step.hash.to_string()));
            }
            StepKind::File(file) => {
                let lines = lines_of(file);
                let is_ended = |right: &Option<Entry>| right.as_ref().is_some_and(|right| self.0.contains(right));
                if lines.iter().any(|(_, right)| is_ended(right)) {
                    let kept = lines.iter().filter(|(_, right)| !is_ended(right));
                    file.content = kept.flat_map(|(line, _)| line.bytes()).collect();
                    return !file.content.is_empty();
                }
            }
            _ => {}
        }
        true
    }

    fn restrict_user(&self, user: &mut User) {
        for entry in self.0.iter().filter(|entry| entry.user.as_ref() == Some(&user.name)) {
            match &entry.access {
                Access::Key(ended) => user.ssh_authorized_keys.retain(|key| key != ended),
                Access::Sudo(ended) => user.sudo.retain(|rule| rule != ended),
                Access::Membership(ended) => user.groups.retain(|group| group != ended),
                Access::PrimaryGroup(ended) => drop(user.primary_group.take_if(|group| group == ended)),
                Access::Expiry(day) => user.expires_day = Some(user.expires_day.unwrap_or(*day).min(*day)),
                Access::Shell(shell) => user.shell = Some(shell.clone()),
                Access::Password(_) | Access::KeyInFile { .. } | Access::SudoInFile { .. } | Access::Lock => {}
            }
        }
    }

    fn has(&self, user: &str, access: Access) -> bool {
        self.0.contains(&Entry::of(user, access))
    }
}

/// What the steps allow, apart from passwords.
fn rights(steps: &[Step]) -> BTreeSet<Entry> {
    let mut rights = BTreeSet::new();
    for step in steps {
        match &step.kind {
            StepKind::User(user) => {
                let keys = user.ssh_authorized_keys.iter().cloned().map(Access::Key);
                let rules = user.sudo.iter().cloned().map(Access::Sudo);
                let groups = user.groups.iter().cloned().map(Access::Membership);
                let all = keys.chain(rules).chain(groups).chain(user.primary_group.clone().map(Access::PrimaryGroup));
                rights.extend(all.map(|access| Entry::of(&user.name, access)));
            }
            StepKind::Group(group) => {
                rights.extend(group.members.iter().map(|user| Entry::of(user, Access::Membership(group.name.clone()))));
            }
            StepKind::AuthorizedKeys(keys) => {
                rights.extend(keys.keys.iter().map(|key| Entry::of(&keys.user, Access::Key(key.clone()))));
            }
            StepKind::File(file) => rights.extend(lines_of(file).into_iter().filter_map(|(_, right)| right)),
            _ => {}
        }
    }
    rights
}

/// The settings by which the steps close accounts.
fn restrictions(steps: &[Step]) -> BTreeSet<Entry> {
    let mut restrictions = BTreeSet::new();
    for step in steps {
        match &step.kind {
            StepKind::User(user) => {
                let shell = user.shell.clone().filter(|shell| shell.ends_with("/nologin") || shell.ends_with("/false"));
                let all = shell.map(Access::Shell).into_iter().chain(user.expires_day.map(Access::Expiry));
                restrictions.extend(all.map(|access| Entry::of(&user.name, access)));
            }
            StepKind::Password(password) if password.lock == Lock::Locked => {
                restrictions.insert(Entry::of(&password.user, Access::Lock));
            }
            _ => {}
        }
    }
    restrictions
}

/// The lines of a file of keys or sudo rules, each with what it allows. Other files have none.
fn lines_of(file: &FileStep) -> Vec<(String, Option<Entry>)> {
    let is_sudo = file.path.starts_with("/etc/sudoers");
    if !is_sudo && !file.path.contains("authorized_keys") {
        return Vec::new();
    }

    let mut lines: Vec<String> = Vec::new();
    for line in String::from_utf8_lossy(&file.content).split_inclusive('\n') {
        match lines.last_mut().filter(|last| last.ends_with("\\\n")) {
            Some(continued) => continued.push_str(line),
            None => lines.push(line.to_owned()),
        }
    }

    let right = |line: &str| {
        let first = line.split_whitespace().next().filter(|word| !word.starts_with(['#', '@']))?;
        let path = file.path.clone();
        let line = line.trim().to_owned();
        if !is_sudo {
            let is_key = ["ssh-", "ecdsa-"].iter().any(|kind| line.contains(kind));
            return is_key.then_some(Entry { user: None, access: Access::KeyInFile { path, line } });
        }
        // Other rules need the aliases, and would allow more without a line that only forbids.
        let forbids = line.contains('!') && !line.contains(',');
        let is_rule = !first.starts_with("Defaults") && !first.ends_with("_Alias") && !forbids;
        let is_user = first.starts_with(|letter: char| letter.is_ascii_lowercase()) && !first.contains(',');
        is_rule.then(|| Entry { user: is_user.then(|| first.to_owned()), access: Access::SudoInFile { path, line } })
    };
    lines.iter().map(|line| (line.clone(), right(line))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{grants, parse_document};

    fn reverted(old: &str, new: &str, owner: &str) -> Vec<Step> {
        let mut old = parse_document(old).unwrap();
        let mut withheld = Withheld::between(&old.steps, &parse_document(new).unwrap().steps, true);
        withheld.spare(|user| user == owner, "OWNER");
        withheld.restrict(&mut old);
        old.steps
    }

    #[test]
    fn only_the_access_that_both_documents_give_is_left() {
        let old = "users: [{name: a, sudo: ALL, groups: [adm, audio], ssh_authorized_keys: [ssh-rsa A, ssh-rsa B]}]";
        let new = "users: [{name: a, groups: [audio], shell: /bin/false, ssh_authorized_keys: [ssh-rsa B, ssh-rsa C]}]";
        let left = "users: [{name: a, groups: [audio], shell: /bin/false, ssh_authorized_keys: [ssh-rsa B]}]";
        assert_eq!(reverted(old, new, "root"), parse_document(left).unwrap().steps);
        assert!(grants(&reverted("users: [{name: a, hashed_passwd: x, lock_passwd: false}]", "", "root")).is_empty());
    }

    #[test]
    fn the_owner_keeps_its_own_key_and_sudo() {
        let with = |keys| format!("users: [{{name: a, sudo: ALL, ssh_authorized_keys: [{keys}]}}]");
        let left = parse_document(&with("ssh-rsa OWNER")).unwrap();
        assert_eq!(reverted(&with("ssh-rsa OWNER, ssh-rsa B"), "", "a"), left.steps);
    }

    #[test]
    fn rules_in_files_end_and_other_lines_return() {
        let with = |lines| format!("write_files: [{{path: /etc/sudoers.d/x, content: \"{lines}\"}}]");
        let old = with(r"Defaults use_pty\na ALL=ALL\nb ALL=ALL\nb ALL=!/bin/su\n");
        let left = parse_document(&with(r"Defaults use_pty\nb ALL=ALL\nb ALL=!/bin/su\n")).unwrap();
        assert_eq!(reverted(&old, &with(r"b ALL=ALL\n"), "root"), left.steps);
    }
}
