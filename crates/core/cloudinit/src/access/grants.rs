//! Lists the access that a document gives to users, and finds what a later document no longer gives.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Access, Entry};
use crate::{Lock, Password, Secret, Step, StepKind};

/// One way in which a user can log in or gain rights.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    pub user: String,
    pub kind: GrantKind,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GrantKind {
    Keys,
    Sudo,
    Password,
    /// The membership in this group.
    Group(String),
    /// Every way to log in, also those that the user has added. It sorts last, since it is revoked after sudo.
    Account,
}

impl Grant {
    /// The line that nodes store: `anna keys`, `anna group adm`.
    pub fn line(&self) -> String {
        format!("{} {}", self.user, self.kind)
    }

    pub fn parse(line: &str) -> Option<Self> {
        let (user, kind) = match line.split_once(' ')? {
            (user, "keys") => (user, GrantKind::Keys),
            (user, "sudo") => (user, GrantKind::Sudo),
            (user, "password") => (user, GrantKind::Password),
            (user, "account") => (user, GrantKind::Account),
            (user, rest) => (user, GrantKind::Group(rest.strip_prefix("group ")?.to_owned())),
        };
        Some(Self { user: user.to_owned(), kind })
    }
}

impl fmt::Display for GrantKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys => f.write_str("keys"),
            Self::Sudo => f.write_str("sudo"),
            Self::Password => f.write_str("password"),
            Self::Account => f.write_str("account"),
            Self::Group(name) => write!(f, "group {name}"),
        }
    }
}

pub fn grants(steps: &[Step]) -> BTreeSet<Grant> {
    let grant = |entry: Entry| {
        let kind = match entry.access {
            Access::Key(_) => GrantKind::Keys,
            Access::Sudo(_) => GrantKind::Sudo,
            Access::Password(_) => GrantKind::Password,
            Access::Membership(group) => GrantKind::Group(group),
            Access::Account => GrantKind::Account,
            // These end with their setting or their file.
            Access::PrimaryGroup(_)
            | Access::KeyInFile { .. }
            | Access::SudoInFile { .. }
            | Access::Login { .. }
            | Access::Export { .. }
            | Access::RevokedKey { .. }
            | Access::Lock
            | Access::Expiry(_)
            | Access::Shell(_) => return None,
        };
        Some(Grant { user: entry.user?, kind })
    };
    super::of(steps).filter_map(grant).collect()
}

/// The grants that these steps decide about. A user who is listed without keys loses them by that step.
pub fn managed_grants(steps: &[Step]) -> BTreeSet<Grant> {
    let mut managed = BTreeSet::new();
    let grant = |user: &String, kind| Grant { user: user.clone(), kind };
    for step in steps {
        match &step.kind {
            StepKind::User(user) => {
                let groups = user.groups.iter().cloned().map(GrantKind::Group);
                let kinds = [GrantKind::Keys, GrantKind::Sudo, GrantKind::Account].into_iter().chain(groups);
                managed.extend(kinds.map(|kind| grant(&user.name, kind)));
            }
            StepKind::AuthorizedKeys(keys) => managed.extend([grant(&keys.user, GrantKind::Keys)]),
            StepKind::Password(password) => managed.extend([grant(&password.user, GrantKind::Password)]),
            StepKind::Group(group) => {
                managed.extend(group.members.iter().map(|user| grant(user, GrantKind::Group(group.name.clone()))));
            }
            _ => {}
        }
    }
    managed
}

/// The SSH keys that these steps give to a user.
pub fn keys_of<'a>(steps: &'a [Step], name: &str) -> impl Iterator<Item = &'a String> {
    steps.iter().flat_map(move |step| match &step.kind {
        StepKind::User(user) if user.name == name => user.ssh_authorized_keys.as_slice(),
        StepKind::AuthorizedKeys(keys) if keys.user == name => keys.keys.as_slice(),
        _ => &[],
    })
}

/// What the old steps have given and the new ones do not mention, sorted by user.
pub fn revoked(old: &[Step], new: &[Step]) -> Vec<Grant> {
    grants(old).difference(&managed_grants(new)).cloned().collect()
}

/// The users whose password the new steps replace or lock, or no longer set in a document that `prunes`.
pub fn ended_passwords(old: &[Step], new: &[Step], prunes: bool) -> BTreeSet<String> {
    fn passwords(steps: &[Step]) -> BTreeMap<&String, &Password> {
        let all = steps.iter().filter_map(|step| match &step.kind {
            StepKind::Password(password) => Some((&password.user, password)),
            _ => None,
        });
        all.collect()
    }
    let ends = |old: &Password, new: &Password| {
        let is_locked = |password: &Password| matches!(password.lock, Lock::Locked | Lock::LockedIfNew);
        let is_replaced = old.secret != new.secret && (prunes || !new.only_first && new.secret != Secret::Keep);
        old.secret != Secret::Keep && (is_replaced || is_locked(new) && !is_locked(old))
    };
    let new = passwords(new);
    let ended = passwords(old).into_iter().filter(|(user, old)| new.get(user).is_some_and(|new| ends(old, new)));
    ended.map(|(user, _)| user.clone()).collect()
}

/// The users from whom the new steps take a grant, a key, a sudo rule or a primary group.
pub fn losing_access(old: &[Step], new: &[Step]) -> BTreeSet<String> {
    let is_counted = |entry: &Entry| matches!(entry.access, Access::Key(_) | Access::Sudo(_) | Access::PrimaryGroup(_));
    let rights = |steps| super::of(steps).filter(is_counted).collect::<BTreeSet<_>>();
    let lost = &rights(old) - &rights(new);
    let users = lost.into_iter().filter_map(|entry| entry.user);
    users.chain(revoked(old, new).into_iter().map(|grant| grant.user)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_step_mentions_any_more_is_revoked() {
        let steps = |text| crate::parse_document(text).unwrap().steps;
        let old = steps(
            "ssh_authorized_keys: [ssh-rsa A]\ngroups: {staff: [c]}
users: [{name: a, sudo: ALL, hashed_passwd: x, groups: [adm]}, {name: b, sudo: ALL, groups: [adm, audio]}, d]",
        );
        let gone = revoked(&old, &steps("users: [root, b]\ngroups: {audio: [b]}"));
        let lines: Vec<String> = gone.iter().map(Grant::line).collect();
        assert_eq!(
            lines,
            ["a sudo", "a password", "a group adm", "a account", "b group adm", "c group staff", "d account"]
        );
        assert!(grants(&old).iter().all(|grant| Grant::parse(&grant.line()).as_ref() == Some(grant)));
    }
}
