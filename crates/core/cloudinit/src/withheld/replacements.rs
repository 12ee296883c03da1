//! Finds the keys, passwords and sudo rules that take the place of ended ones, so that nobody is left with neither.
//!
//! They reach all nodes without a trial, so only values that cannot break a node are among them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use super::{Access, Entry, Withheld, of_user, rights};
use crate::{Lock, Password, Secret, Step, StepKind};

const SUDO_GROUPS: [&str; 3] = ["admin", "sudo", "wheel"];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Replacements {
    /// Keys and logins.
    pub(super) lines: BTreeSet<Entry>,
    /// All rules of each user, in their order.
    pub(super) sudo: BTreeMap<String, Vec<String>>,
    pub(super) passwords: BTreeMap<String, Password>,
}

impl Replacements {
    /// What these steps give to those who have lost access of the same kind.
    pub(super) fn find(ended: &BTreeSet<Entry>, steps: &[Step]) -> Self {
        let has_lost = |entry: &Entry| of_user(ended, entry.user.clone()).any(|old| is_same_kind(old, entry));
        let mut found = Self { lines: rights(steps), ..Self::default() };
        found.lines.retain(|entry| credential(entry).is_some() && has_lost(entry));

        for step in steps {
            match &step.kind {
                StepKind::User(user)
                    if !user.sudo.is_empty()
                        && user.sudo.iter().all(|rule| is_plain_rule(rule))
                        && has_lost(&Entry::of(&user.name, Access::Sudo(String::new()))) =>
                {
                    found.sudo.insert(user.name.clone(), user.sudo.clone());
                }
                StepKind::Password(password)
                    if password.secret != Secret::Keep
                        && matches!(password.lock, Lock::Unlocked | Lock::AsIs)
                        && has_lost(&Entry::of(&password.user, Access::Password(String::new()))) =>
                {
                    found.passwords.insert(password.user.clone(), password.clone());
                }
                _ => {}
            }
        }
        found
    }

    /// The keys or logins that replace this one.
    pub(super) fn of<'a>(&'a self, ended: &'a Entry) -> impl Iterator<Item = &'a String> {
        of_user(&self.lines, ended.user.clone()).filter(move |entry| is_same_kind(ended, entry)).filter_map(credential)
    }
}

impl Withheld {
    /// The users, or else files, whose sudo rights end at once, while the new ones come only with the whole edit.
    pub fn interrupted_sudo(&self, old: &[Step], new: &[Step]) -> BTreeSet<String> {
        let is_sudo = |entry: &&Entry| match &entry.access {
            Access::Sudo(_) | Access::SudoInFile { .. } => true,
            Access::Membership(group) => SUDO_GROUPS.contains(&group.as_str()),
            _ => false,
        };
        let gained = &rights(new) - &rights(old);
        let ended = self.ended.iter().filter(is_sudo);
        let replaced = ended.filter(|old| of_user(&gained, old.user.clone()).any(|new| is_sudo(&new)));
        let names = replaced.filter_map(|entry| entry.user.as_deref().or(entry.path()));
        names.filter(|name| !self.replacements.sudo.contains_key(*name)).map(str::to_owned).collect()
    }
}

fn credential(entry: &Entry) -> Option<&String> {
    match &entry.access {
        Access::Key(line) | Access::KeyInFile { line, .. } | Access::Login { line, .. } => Some(line),
        _ => None,
    }
}

fn is_same_kind(one: &Entry, other: &Entry) -> bool {
    one.user == other.user && one.path() == other.path() && discriminant(&one.access) == discriminant(&other.access)
}

/// Whether it has a form that sudo is certain to accept, such as `ALL=(root) NOPASSWD: /bin/a, /bin/b -x`.
fn is_plain_rule(rule: &str) -> bool {
    let Some((accounts, commands)) = rule.strip_prefix("ALL=(").and_then(|rest| rest.split_once(')')) else {
        return false;
    };
    let is_account = |name: &str| name == "ALL" || !name.is_empty() && name.chars().all(|it| it.is_ascii_lowercase());
    let is_command = |command: &str| {
        let is_plain = command.chars().all(|it| it.is_ascii_alphanumeric() || " /._-*".contains(it));
        let is_program = command.starts_with('/') && !command.contains("/ ") && !command.contains("sudoedit");
        command == "ALL" || is_plain && is_program
    };
    let commands = commands.trim().trim_start_matches("NOPASSWD:");
    accounts.splitn(2, ':').all(is_account) && commands.split(',').map(str::trim).all(is_command)
}
