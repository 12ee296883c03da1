//! Finds the access that an edit ends, and takes it out of an earlier document to which a node returns.
//!
//! Nodes store these types, so later versions must be able to read them.

mod barred;
mod replacements;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::barred::Barred;
use self::replacements::Replacements;
use crate::access::grants::{Grant, GrantKind, ended_passwords, revoked};
use crate::access::{self, Access, Entry, add_line, is_required, lines_of};
use crate::document::CloudConfig;
use crate::{FileStep, Lock, Step, StepKind, User};

/// The access that earlier documents must not give again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    ended: BTreeSet<Entry>,
    replacements: Replacements,
}

impl Withheld {
    /// The access that the `old` steps give, and the `new` ones end. `prunes` is that of the new document.
    pub fn between(old: &[Step], new: &[Step], prunes: bool) -> Self {
        let files: BTreeSet<&str> = new.iter().filter_map(Step::file).map(String::as_str).collect();
        let is_managed = |path: &str| files.contains(path);
        let old_rights = rights(old);
        let new_rights = rights(new);
        let mut ended = &old_rights - &new_rights;
        ended.retain(|entry| prunes || entry.path().is_none_or(is_managed));

        // A rewritten export may be the mistake, and its clients would have no storage without the former line.
        let is_export = |entry: &Entry| matches!(entry.access, Access::Export { .. });
        if new_rights.difference(&old_rights).any(is_export) {
            ended.retain(|entry| !is_export(entry));
        }
        ended.extend(&restrictions(new) - &restrictions(old));

        let accounts = revoked(old, new).into_iter().filter(|grant| grant.kind == GrantKind::Account);
        ended.extend(accounts.map(|grant| Entry::of(&grant.user, Access::Account)));

        let mut users = ended_passwords(old, new, prunes);
        let passwords = revoked(old, new).into_iter().filter(|grant| grant.kind == GrantKind::Password);
        users.extend(passwords.map(|grant| grant.user));
        let hashes: BTreeSet<_> = new.iter().map(|step| &step.hash).collect();
        for step in old {
            if let StepKind::Password(password) = &step.kind
                && users.contains(&password.user)
                && !hashes.contains(&step.hash)
            {
                ended.insert(Entry::of(&password.user, Access::Password(step.hash.to_string())));
            }
        }

        let mut replacements = Replacements::find(&ended, new);
        replacements.lines.retain(|entry| !old_rights.contains(entry));
        Self { ended, replacements }
    }

    pub fn is_empty(&self) -> bool {
        self.ended.is_empty()
    }

    /// Whether it has this membership or account.
    pub fn has_grant(&self, Grant { user, kind }: &Grant) -> bool {
        match kind {
            GrantKind::Group(group) => self.has(user, Access::Membership(group.clone())),
            GrantKind::Account => self.has(user, Access::Account),
            GrantKind::Keys | GrantKind::Sudo | GrantKind::Password => false,
        }
    }

    /// Whether it has this line of the user's `ssh_authorized_keys`.
    pub fn has_key(&self, user: &str, line: &str) -> bool {
        self.has(user, Access::Key(line.to_owned()))
    }

    /// The files and the users that it concerns.
    pub fn subjects(&self) -> BTreeSet<&str> {
        self.ended.iter().filter_map(|entry| entry.path().or(entry.user.as_deref())).collect()
    }

    /// Whether some of it takes effect only when steps run, and not by a revocation of grants.
    pub fn needs_steps(&self) -> bool {
        self.replacements != Replacements::default()
            || self.ended.iter().any(|entry| {
                entry.path().is_some() || matches!(entry.access, Access::Lock | Access::Expiry(_) | Access::Shell(_))
            })
    }

    /// Adds what earlier edits have ended. Only the steps of the `latest` edit say what replaces it.
    pub fn extend(&mut self, earlier: Self, latest: &[Step]) {
        self.ended.extend(earlier.ended);
        self.replacements = Replacements::find(&self.ended, latest);
    }

    /// Leaves out what the owner of a host may need to log in and to use sudo. An empty `key` stands for any key.
    pub fn spare(&mut self, may_be_owner: impl Fn(&str) -> bool, key: &str) {
        self.ended.retain(|entry| {
            let is_unneeded = match &entry.access {
                Access::Key(line) | Access::KeyInFile { line, .. } | Access::RevokedKey { line, .. } => {
                    !line.contains(key)
                }
                Access::Login { .. } | Access::Export { .. } => true,
                _ => false,
            };
            is_unneeded || entry.user.as_deref().is_some_and(|user| !may_be_owner(user))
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
                step.hash = step.kind.declared().hash();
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
            StepKind::AuthorizedKeys(keys) => self.restrict_keys(&keys.user, &mut keys.keys),
            StepKind::Password(password) => {
                if self.has(&password.user, Access::Password(step.hash.to_string())) {
                    let Some(new) = self.replacements.passwords.get(&password.user) else { return false };
                    password.clone_from(new);
                }
                if self.has(&password.user, Access::Lock) {
                    password.lock = Lock::Locked;
                }
            }
            StepKind::File(file) => return self.restrict_file(file),
            _ => {}
        }
        true
    }

    fn restrict_file(&self, file: &mut FileStep) -> bool {
        for entry in self.ended.iter().take_while(|entry| entry.user.is_none()) {
            if let Access::RevokedKey { path, line } = &entry.access
                && *path == file.path
            {
                add_line(file, line);
            }
        }

        let is_ended = |entry: &Entry| entry.is_right() && self.ended.contains(entry);
        let (ended, kept): (Vec<_>, Vec<_>) =
            lines_of(file).into_iter().partition(|(_, entry)| entry.as_ref().is_some_and(is_ended));
        if ended.is_empty() {
            return true;
        }

        file.content = kept.iter().flat_map(|(line, _)| line.bytes()).collect();
        for line in ended.iter().filter_map(|(_, entry)| entry.as_ref()).flat_map(|entry| self.replacements.of(entry)) {
            add_line(file, line);
        }
        !file.content.is_empty() || is_required(file)
    }

    fn restrict_keys(&self, user: &str, keys: &mut Vec<String>) {
        let mut entries = keys.iter().map(|key| Entry::of(user, Access::Key(key.clone())));
        let Some(ended) = entries.find(|entry| self.ended.contains(entry)) else { return };

        keys.retain(|key| !self.has(user, Access::Key(key.clone())));
        for key in self.replacements.of(&ended) {
            if !keys.contains(key) {
                keys.push(key.clone());
            }
        }
    }

    fn restrict_user(&self, user: &mut User) {
        self.restrict_keys(&user.name, &mut user.ssh_authorized_keys);

        let is_ended = |rule: &String| self.has(&user.name, Access::Sudo(rule.clone()));
        match self.replacements.sudo.get(&user.name) {
            Some(rules) if user.sudo.iter().any(is_ended) => user.sudo.clone_from(rules),
            _ => user.sudo.retain(|rule| !is_ended(rule)),
        }

        for entry in of_user(&self.ended, Some(user.name.clone())) {
            match &entry.access {
                Access::Membership(ended) => user.groups.retain(|group| group != ended),
                Access::PrimaryGroup(ended) => drop(user.primary_group.take_if(|group| group == ended)),
                Access::Expiry(day) => user.expires_day = Some(user.expires_day.unwrap_or(*day).min(*day)),
                Access::Account => user.has_ended = true,
                Access::Shell(shell) => user.shell = Some(shell.clone()),
                _ => {}
            }
        }
    }

    fn has(&self, user: &str, access: Access) -> bool {
        self.ended.contains(&Entry::of(user, access))
    }
}

/// Entries are sorted by their users.
fn of_user(entries: &BTreeSet<Entry>, user: Option<String>) -> impl Iterator<Item = &Entry> {
    let first = Entry { user: user.clone(), access: Access::Key(String::new()) };
    entries.range(first..).take_while(move |entry| entry.user == user)
}

/// What the steps allow, apart from passwords and whole accounts.
fn rights(steps: &[Step]) -> BTreeSet<Entry> {
    let all = access::of(steps).filter(Entry::is_right);
    all.filter(|entry| !matches!(entry.access, Access::Password(_) | Access::Account)).collect()
}

/// The settings by which the steps close accounts.
fn restrictions(steps: &[Step]) -> BTreeSet<Entry> {
    access::of(steps).filter(|entry| !entry.is_right()).collect()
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
        let new = "users: [{name: a, groups: [audio], shell: /bin/false, ssh_authorized_keys: [ssh-rsa B]}, b]";
        let left = "users: [{name: a, groups: [audio], shell: /bin/false, ssh_authorized_keys: [ssh-rsa B]}]";
        assert_eq!(reverted(old, new, "root"), parse_document(left).unwrap().steps);
        assert!(grants(&reverted("users: [{name: a, hashed_passwd: x, lock_passwd: false}]", "", "root")).is_empty());
    }

    #[test]
    fn a_replacement_ends_with_a_later_edit() {
        let with = |keys| parse_document(&format!("users: [{{name: a, ssh_authorized_keys: [{keys}]}}]")).unwrap();
        let mut old = with("ssh-rsa A");
        let first = Withheld::between(&old.steps, &with("ssh-rsa B").steps, true);
        let mut second = Withheld::default();
        second.extend(first, &with("ssh-rsa C").steps);
        second.restrict(&mut old);
        assert_eq!(old.steps, with("ssh-rsa C").steps);
    }

    #[test]
    fn a_sudo_rule_that_may_be_invalid_replaces_nothing() {
        let with = |rule| parse_document(&format!("users: [{{name: a, sudo: '{rule}'}}]")).unwrap().steps;
        let old = with("ALL=(ALL) ALL");
        for (rule, is_plain) in [("ALL=(root) NOPASSWD: /bin/a, /bin/b -x", true), ("ALL=(ALL) NOPASWD:ALL", false)] {
            let new = with(rule);
            assert_eq!(Withheld::between(&old, &new, true).interrupted_sudo(&old, &new).is_empty(), is_plain);
        }
    }

    #[test]
    fn each_format_keeps_its_ended_lines_out() {
        for [path, old, new, left] in [
            ["/etc/nginx/htpasswd", r"a:1\nb:2\n", r"a:3\nc:4\n", r"a:3\n"],
            ["/etc/nginx/htpasswd", "a:1", "", ""],
            ["/etc/exports", r"/a x(rw)\n/a y(rw)\n", "/a x(rw)", r"/a x(rw)\n"],
            ["/etc/exports", "/a x(rw)", "/a x(wr)", "/a x(rw)"],
            ["/etc/ssh/keys/a", "ssh-rsa AAAA1", "ssh-rsa AAAA2", r"ssh-rsa AAAA2\n"],
            ["/etc/ssh/revoked", "ssh-rsa AAAA1", "ssh-rsa AAAA2", r"ssh-rsa AAAA1\nssh-rsa AAAA2\n"],
            ["/etc/ssh/sshd_config", "HostKeyAlgorithms ssh-rsa", "", "HostKeyAlgorithms ssh-rsa"],
        ] {
            let with = |lines| format!("write_files: [{{path: {path}, content: \"{lines}\"}}]");
            assert_eq!(reverted(&with(old), &with(new), "a"), parse_document(&with(left)).unwrap().steps);
        }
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

    #[test]
    fn only_the_owner_gets_a_removed_account_back() {
        let returned = grants(&reverted("users: [a, b]", "", "b"));
        assert_eq!(returned.iter().map(crate::Grant::line).collect::<Vec<_>>(), ["b account"]);
    }
}
