//! Records and undoes changes of users and groups. Created ones remain, because files may belong to them.

use super::change::{Account, Change, Setting, field_key, member_key};
use super::ledger::Ledger;
use crate::apply::steps::StepError;
use crate::apply::steps::account_files::{Table, TableEdit, is_usable};
use crate::apply::steps::accounts::{NO_PASSWORD, SHADOW_EXPIRES};

const GROUP: &str = "/etc/group";
const GSHADOW: &str = "/etc/gshadow";
const SHADOW: &str = "/etc/shadow";
const HASH: usize = 1;
const LAST_CHANGE: usize = 2;

impl Ledger<'_> {
    pub(super) fn has_created(&self, account: &Account) -> bool {
        matches!(self.get(&account.key()), Ok(Some(Change::Created(_))))
    }

    pub(crate) fn has_created_user(&self, name: &str) -> bool {
        self.has_created(&Account::User(name.to_owned()))
    }

    pub(crate) fn created_accounts(&self) -> Result<Vec<Account>, StepError> {
        let created = |change| if let Change::Created(account) = change { Some(account) } else { None };
        Ok(self.all()?.into_iter().filter_map(created).collect())
    }

    fn has_created_both(&self, group: &str, user: &str) -> bool {
        self.has_created_user(user) && self.has_created(&Account::Group(group.to_owned()))
    }

    pub(crate) fn has_added_member(&self, group: &str, user: &str) -> bool {
        self.has_created_both(group, user)
            || matches!(self.get(&member_key(GROUP, group, user)), Ok(Some(Change::Member { .. })))
    }

    /// After the membership has ended: if it returns, somebody else has given it.
    pub(crate) fn forget_member(&self, group: &str, user: &str) -> Result<(), StepError> {
        [GROUP, GSHADOW].into_iter().try_for_each(|file| self.put(Change::Undone(member_key(file, group, user))))
    }

    /// The caller holds the lock of the account files.
    pub(crate) fn undo_password(&self, user: &str) -> Result<(), StepError> {
        if self.has_lost_field(SHADOW, user, HASH)? {
            return self.lock_password(user);
        }
        let mut changes = Vec::new();
        for index in [HASH, LAST_CHANGE] {
            changes.extend(self.get(&field_key(SHADOW, user, index))?);
        }
        self.undo_accounts(&changes)
    }

    /// Without its records, a value of the cluster would look like somebody else's, and stay.
    pub(super) fn has_lost_field(&self, file: &str, user: &str, index: usize) -> Result<bool, StepError> {
        Ok(self.is_lost(&Account::User(user.to_owned()).key())? || self.is_lost(&field_key(file, user, index))?)
    }

    /// The password may be the user's own by now, so a person can unlock it.
    fn lock_password(&self, user: &str) -> Result<(), StepError> {
        let mut shadow = Table::load(self.machine, SHADOW, 0o600)?;
        let Some(hash) = shadow.bytes(user, HASH).filter(|hash| is_usable(hash)) else { return Ok(()) };
        let locked = [b"!", hash].concat();
        shadow.replace(user, HASH, &locked);
        shadow.save(self.machine)?;
        self.machine.warn(format!("the password of {user} is locked, since the record of its earlier one was damaged"));
        Ok(())
    }

    /// Names the created users who can still log in with a password.
    pub(in crate::apply) fn remaining_passwords(&self, expired: &[String]) -> Result<Vec<String>, StepError> {
        let shadow = Table::load(self.machine, SHADOW, 0o600)?;
        let can_log_in = |name: &String| !expired.contains(name) && shadow.bytes(name, HASH).is_some_and(is_usable);
        let remaining = self.created_accounts()?.into_iter().filter_map(|account| match account {
            Account::User(name) if can_log_in(&name) => {
                Some(format!("the password of the created user {name}, which still allows log-ins"))
            }
            Account::User(_) | Account::Group(_) => None,
        });
        Ok(remaining.collect())
    }

    pub(super) fn field(&self, file: &str, name: &str, index: usize) -> Result<Option<Setting<Vec<u8>>>, StepError> {
        Ok(if let Some(Change::Field { value, .. }) = self.get(&field_key(file, name, index))? {
            Some(value)
        } else {
            None
        })
    }

    /// Whether the last password that the cluster has written for a user was locked.
    pub(crate) fn has_locked(&self, user: &str) -> bool {
        let hash = self.field(SHADOW, user, HASH).ok().flatten();
        hash.is_some_and(|hash| hash.written.first().is_some_and(|hash| hash.starts_with(b"!")))
    }

    /// `getent` gives the same answer for a missing account and for a directory that is down. A local account would hide the
    /// real one.
    pub(crate) fn record_creation(&self, account: &Account) -> Result<(), StepError> {
        if let Some(Change::InDirectory(Account::User(name) | Account::Group(name))) = self.get(&account.key())? {
            return Err(StepError::Lookup { name, reason: "its directory is down, or no longer has it".to_owned() });
        }
        self.put(Change::Created(account.clone()))
    }

    pub(crate) fn record_in_directory(&self, account: &Account) -> Result<(), StepError> {
        self.put(Change::InDirectory(account.clone()))
    }

    pub(in crate::apply::steps) fn record_accounts(&self, table: &mut Table) -> Result<(), StepError> {
        for edit in std::mem::take(&mut table.edits) {
            let file = table.file.clone();
            match edit {
                // The account remains, but without the password that the cluster has given it.
                TableEdit::Field { name, index, old, new } if self.has_created_user(&name) => {
                    if (file.as_str(), index) == (SHADOW, HASH) && (is_usable(&new) || new.contains(&b'$')) {
                        let Setting { written, .. } = Setting::after(self.field(&file, &name, index)?, old, new);
                        let value = Setting { before: NO_PASSWORD.to_vec(), written };
                        self.put(Change::Field { file, name, index, value })?;
                    }
                }
                // Whether it expires at the end does not depend on how an earlier cluster has left it.
                TableEdit::Field { name, index: SHADOW_EXPIRES, .. }
                    if file == SHADOW && self.has_ever_created_user(&name) => {}
                TableEdit::Field { name, index, old, new } => {
                    let value = Setting::after(self.field(&file, &name, index)?, old, new);
                    self.put(Change::Field { file, name, index, value })?;
                }
                TableEdit::Member { group, user } => {
                    if !self.has_created_both(&group, &user) {
                        self.put(Change::Member { file, group, user })?;
                    }
                }
            }
        }
        Ok(())
    }

    /// A field that somebody has changed since is theirs. The caller holds the lock of the account files.
    pub(super) fn undo_accounts(&self, changes: &[Change]) -> Result<(), StepError> {
        for path in [GSHADOW, GROUP, SHADOW, "/etc/passwd"] {
            let (found, mut table) = (Table::load(self.machine, path, 0o600)?, Table::load(self.machine, path, 0o600)?);
            let current = |name: &str, index| found.bytes(name, index).unwrap_or_default().to_vec();
            for change in changes {
                match change {
                    Change::Member { file, group, user } if file == path => table.remove_member(group, user),
                    Change::Field { file, name, index, value } if file == path => {
                        // The date of a password that its user has set on the same day is not ours.
                        let hash = self.field(file, name, HASH)?.filter(|_| *index == LAST_CHANGE);
                        let is_ours = hash.is_none_or(|hash| earlier_hash(&hash, &current(name, HASH)).is_some());
                        let now = current(name, *index);
                        let before = if (path, *index) == (SHADOW, HASH) {
                            earlier_hash(value, &now)
                        } else {
                            value.undone(&now).cloned()
                        };
                        if let Some(before) = before.filter(|_| is_ours) {
                            table.replace(name, *index, &before);
                        }
                    }
                    _ => {}
                }
            }
            table.save(self.machine)?;
        }
        Ok(())
    }
}

/// The password to restore. If somebody has locked that of the cluster, only the lock is theirs.
pub(super) fn earlier_hash(hash: &Setting<Vec<u8>>, found: &[u8]) -> Option<Vec<u8>> {
    hash.undone(&found.to_vec()).cloned().or_else(|| {
        let before = hash.undone(&found.strip_prefix(b"!")?.to_vec())?;
        Some([b"!", before.strip_prefix(b"!").unwrap_or(before)].concat())
    })
}
