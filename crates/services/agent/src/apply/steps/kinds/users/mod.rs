//! Applies users, groups and their credentials.

mod authorized_keys;
mod group;
mod home;
pub(in crate::apply) mod key_copies;
pub(in crate::apply) mod key_files;
pub(in crate::apply) mod key_list;
pub(in crate::apply) mod overridden_keys;
mod password;
pub(in crate::apply) mod people;
mod user;

use std::path::Path;
use std::process::Command;

use muster_api::Difference;
use muster_cloudinit::{Grant, GrantKind, User};

use crate::apply::steps::accounts::Accounts;
use crate::apply::steps::directory::unavailable_directory;
use crate::apply::steps::kinds::{Observation, unless};
use crate::apply::steps::undo::{Account, Ledger};
use crate::apply::steps::{Context, Machine, StepError};
use crate::apply::subprocess;
pub(in crate::apply) use authorized_keys::{
    edit_keys, ensure_authorized_keys, has_shared_keys, restrict_keys, revoke_keys, warn_of_other_keys,
};
pub(in crate::apply) use group::ensure_group;
pub(in crate::apply) use user::{ensure_user, remove_sudo_file, restrict_sudo};
pub(crate) use user::{sudo_file, sudo_rules};

/// What changes when this access ends.
pub(in crate::apply) fn observe_revocation(machine: &Machine, Grant { user, kind }: &Grant) -> Observation {
    Ok(match kind {
        GrantKind::Keys => authorized_keys::differences(machine, user, &[])?,
        GrantKind::Sudo => user::sudo_differences(machine, &User { name: user.clone(), ..User::default() })?,
        GrantKind::Password => {
            let text = format!("{user} loses the password that the cluster gave");
            unless(password::is_locked(&password::stored_hash(machine, user)?), "/etc/shadow", text)
        }
        GrantKind::Account => vec![Difference::new("/etc/shadow", format!("{user}: the account expires"))],
        GrantKind::Group(group) => vec![Difference::new("/etc/group", format!("{user} leaves the group {group}"))],
    })
}

/// Whether a user or group has to be created. The ledger records the answer.
async fn is_missing(machine: &Machine, account: &Account) -> Result<bool, StepError> {
    let is_local = match account {
        Account::User(name) => machine.directory().user(name)?.map(|user| user.is_local),
        Account::Group(name) if Accounts::load(machine)?.has_group(name) => Some(true),
        Account::Group(name) => machine.directory().group(name)?.map(|_| false),
    };
    match (Ledger::of(machine), is_local) {
        (Some(ledger), None) => match unavailable_directory(machine).await {
            Some(service) => return Err(StepError::DirectoryDown { account: account.key(), service }),
            None => ledger.record_creation(account)?,
        },
        (None, None) => Ledger::on(machine).record_creation(account)?,
        (Some(ledger), Some(false)) => ledger.record_in_directory(account)?,
        _ => {}
    }
    Ok(is_local.is_none())
}

fn account_tool(machine: &Machine, program: &Path) -> Command {
    let mut command = subprocess::command(program, &[]);
    if !machine.is_live() {
        command.arg("--prefix").arg(machine.root());
    }
    command
}

async fn succeed(context: &mut Context<'_>, command: Command) -> Result<(), StepError> {
    let program = command.get_program().to_string_lossy().into_owned();
    match subprocess::run(context, command).await? {
        0 => Ok(()),
        code => Err(StepError::Exit { program, code }),
    }
}
