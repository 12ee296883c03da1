//! Undoes settings of accounts. One that the cluster has created gets the default, any other its earlier value.

use std::os::unix::fs::MetadataExt as _;

use muster_cloudinit::{AccountField, Secret, StepKind, User};

use super::{Assessment, Undoer};
use crate::apply::steps::StepError;
use crate::apply::steps::account_files::{Table, is_usable};
use crate::apply::steps::accounts::{self, Accounts};
use crate::apply::steps::undo::accounts::earlier_hash;
use crate::apply::steps::undo::change::{Account, digest, field_key};

const PASSWD: &str = "/etc/passwd";
const SHADOW: &str = "/etc/shadow";
/// The id of the group `users`.
const USERS_GID: &str = "100";

impl Undoer<'_> {
    /// A value that somebody has changed since is theirs.
    pub(super) fn assess_setting(&self, user: &str, field: AccountField, value: &str) -> Result<Assessment, StepError> {
        let ledger = self.ledger();
        let (file, index) = place(field);
        let table = Table::load(self.machine, file, 0o600)?;
        let Some(current) = table.field(user, index) else { return Ok(Assessment::Gone) };
        if field == AccountField::Password && ledger.has_lost_field(file, user, index)? {
            let is_open = is_usable(current.as_bytes());
            return Ok(if is_open {
                Assessment::Undo("it is locked, since its record was damaged")
            } else {
                Assessment::Gone
            });
        }
        if field == AccountField::PrimaryGroup && ledger.has_lost_field(file, user, index)? {
            let group = self.machine.directory().group(value)?;
            if current == group.map_or_else(|| value.to_owned(), |group| group.gid.to_string()) {
                let remedy = format!("give {user} another group with `usermod -g`");
                return Err(ledger.lost_access(&field_key(file, user, index), &remedy));
            }
        }

        let is_own = if field == AccountField::Password {
            ledger.field(file, user, index)?.is_some_and(|hash| earlier_hash(&hash, current.as_bytes()).is_some())
        } else if !ledger.has_created_user(user) {
            ledger.field(file, user, index)?.is_some_and(|setting| setting.undone(&current.into()).is_some())
        } else if field == AccountField::PrimaryGroup {
            let group = self.machine.directory().group(value)?;
            value != user && current == group.map_or_else(|| value.to_owned(), |group| group.gid.to_string())
        } else {
            current == value && current != self.default_value(user, field)
        };

        Ok(if is_own {
            Assessment::Undo("it returns to its earlier value, or to the default")
        } else if field == AccountField::Password && current.contains('$') && ledger.has_created_user(user) {
            Assessment::Stays("its user may have chosen it")
        } else {
            Assessment::Gone
        })
    }

    pub(super) async fn undo_setting(&self, user: &str, field: AccountField) -> Result<(), StepError> {
        let ledger = self.ledger();
        let (file, index) = place(field);
        let _lock = accounts::lock(self.machine).await?;
        if field == AccountField::Password {
            ledger.undo_password(user)?;
            let mut accounts = Accounts::load(self.machine)?;
            if ledger.has_created_user(user) {
                accounts.end_forced_change(user);
            }
            return accounts.save();
        }
        if !ledger.has_created_user(user) {
            return ledger.undo_accounts(ledger.get(&field_key(file, user, index))?.as_slice());
        }

        let mut accounts = Accounts::load(self.machine)?;
        let has_own_group = self.wanted_user(user).is_none_or(|wanted| wanted.user_group);
        let value = if field == AccountField::PrimaryGroup && has_own_group {
            if self.machine.directory().group(user)?.is_none() {
                ledger.record_creation(&Account::Group(user.to_owned()))?;
                accounts.add_group(user, false)?;
                accounts.save()?;
            }
            self.machine.directory().gid(user)?.to_string()
        } else {
            self.default_value(user, field)
        };
        let table = if file == PASSWD { &mut accounts.passwd } else { &mut accounts.shadow };
        table.replace(user, index, value.as_bytes());
        accounts.save()
    }

    pub(super) fn assess_first_password(&self, user: &str, sha256: &str) -> Result<Assessment, StepError> {
        let shadow = Table::load(self.machine, SHADOW, 0o600)?;
        let current = shadow.field(user, accounts::SHADOW_HASH).unwrap_or_default().trim_start_matches('!');
        let is_replaced_by_step = self.wanted.iter().any(|step| {
            matches!(&step.kind, StepKind::Password(password)
                if password.user == user && password.secret != Secret::Keep && !password.only_first)
        });
        if is_replaced_by_step || digest(current.as_bytes()) != sha256 {
            return Ok(Assessment::Gone);
        }
        self.assess_setting(user, AccountField::Password, "")
    }

    /// Compares an account that the cluster has created with one that the document would create now.
    pub(super) fn assess_creation(&self, user: &str, former_uid: Option<u32>) -> Result<Assessment, StepError> {
        if !self.ledger().has_created_user(user) {
            return Ok(Assessment::Gone);
        }
        let directory = self.machine.directory();
        let Some(found) = directory.user(user)? else { return Ok(Assessment::Gone) };
        // It is judged when the user returns to the document.
        let Some(wanted) = self.wanted_user(user) else { return Ok(Assessment::Stays("the account is kept")) };

        let has_other_id = wanted.uid.is_none()
            && (former_uid == Some(found.uid) || wanted.system != accounts::SYSTEM_NUMBERS.contains(&found.uid));
        let has_other_shell = wanted.shell.is_none() && found.shell != self.default_value(user, AccountField::Shell);

        let group = wanted.primary_group.as_deref().unwrap_or(if wanted.user_group { user } else { "users" });
        let gid = directory.group(group)?.map(|group| group.gid);
        let home = fs_err::metadata(self.machine.inside(&found.home));
        let has_other_group = home.is_ok_and(|home| Some(home.gid()) != gid)
            || group != user && directory.group(user)?.is_some()
            || group == user && gid != Some(found.gid);

        Ok(if has_other_id {
            Assessment::Stays("the account keeps the id with which it was created")
        } else if has_other_group {
            Assessment::Stays("the account or its home keeps the group with which it was created")
        } else if has_other_shell {
            Assessment::Stays("the account keeps the shell with which it was created; `shell` changes it")
        } else {
            Assessment::Gone
        })
    }

    pub(super) fn wanted_user(&self, name: &str) -> Option<&User> {
        self.wanted.iter().find_map(|step| match &step.kind {
            StepKind::User(user) if user.name == name => Some(user),
            _ => None,
        })
    }

    /// What a new account gets.
    fn default_value(&self, user: &str, field: AccountField) -> String {
        let settings = fs_err::read_to_string(self.machine.inside("/etc/default/useradd")).unwrap_or_default();
        let of_useradd = |key: &str| settings.lines().find_map(|line| line.trim().strip_prefix(key));
        match field {
            AccountField::PrimaryGroup => USERS_GID.to_owned(),
            AccountField::Homedir => format!("{}/{user}", of_useradd("HOME=").unwrap_or("/home")),
            AccountField::Shell => {
                let of_document = self.wanted_user(user).and_then(|wanted| wanted.default_shell.as_deref());
                of_document.or_else(|| of_useradd("SHELL=")).unwrap_or("/bin/sh").to_owned()
            }
            AccountField::Password => "*".to_owned(),
            AccountField::Gecos | AccountField::Inactive | AccountField::Expiredate => String::new(),
        }
    }
}

/// The file and the column of a field.
fn place(field: AccountField) -> (&'static str, usize) {
    match field {
        AccountField::PrimaryGroup => (PASSWD, accounts::PASSWD_GID),
        AccountField::Gecos => (PASSWD, accounts::PASSWD_GECOS),
        AccountField::Homedir => (PASSWD, accounts::PASSWD_HOME),
        AccountField::Shell => (PASSWD, accounts::PASSWD_SHELL),
        AccountField::Inactive => (SHADOW, accounts::SHADOW_INACTIVE),
        AccountField::Expiredate => (SHADOW, accounts::SHADOW_EXPIRES),
        AccountField::Password => (SHADOW, accounts::SHADOW_HASH),
    }
}
