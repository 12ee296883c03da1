//! Remembers the accounts that Muster has created on a host after the host has left its cluster, so that they can still expire.

use std::collections::BTreeSet;
use std::io;

use super::change::Account;
use super::ledger::Ledger;
use crate::apply::steps::StepError;
use crate::apply::steps::accounts::{Accounts, PASSWD_UID};

/// A stored record, with a line `NAME:UID` for each account.
const FILE: &str = "/var/backups/muster/created-accounts";

impl Ledger<'_> {
    /// Adds the created accounts that remain on the host. Without any, it writes nothing.
    pub(in crate::apply) fn remember_created_users(&self) -> Result<(), StepError> {
        let accounts = Accounts::load(self.machine)?;
        let created = self.created_accounts()?.into_iter().filter_map(|account| match account {
            Account::User(name) => line(&accounts, &name),
            Account::Group(_) => None,
        });
        let known = self.former_lines()?;
        let all: BTreeSet<String> = known.iter().cloned().chain(created).collect();
        if all == known {
            return Ok(());
        }

        let path = self.machine.inside(FILE);
        let text = Vec::from_iter(all).join("\n") + "\n";
        muster_stdx::create_private_dir(path.parent().unwrap_or(&path))
            .and_then(|()| muster_stdx::write_atomic(&path, text.as_bytes(), 0o600))
            .map_err(StepError::write(&path))
    }

    /// Whether this cluster or an earlier one has created the account.
    pub(crate) fn has_ever_created_user(&self, name: &str) -> bool {
        let is_former = || {
            let own = line(&Accounts::load(self.machine).ok()?, name)?;
            Some(self.former_lines().ok()?.contains(&own))
        };
        self.has_created_user(name) || is_former().unwrap_or(false)
    }

    fn former_lines(&self) -> Result<BTreeSet<String>, StepError> {
        let path = self.machine.inside(FILE);
        match fs_err::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            read => Ok(read.map_err(StepError::read(&path))?.lines().map(str::to_owned).collect()),
        }
    }
}

fn line(accounts: &Accounts, name: &str) -> Option<String> {
    Some(format!("{name}:{}", accounts.passwd.field(name, PASSWD_UID)?))
}
