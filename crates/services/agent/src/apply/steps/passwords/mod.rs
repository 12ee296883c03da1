//! Sets passwords and locks in `/etc/shadow`. The file is written directly, because a tool would expose the password in its
//! arguments, or need PAM.

mod crypt;

use muster_cloudinit::{Lock, Password, Secret};

use super::StepError;
use super::accounts::{Accounts, SHADOW_CHANGED, SHADOW_HASH, lock, today};
use super::undo::Ledger;
use crate::apply::steps::context::Machine;

pub(super) async fn apply(machine: &Machine, password: &Password) -> Result<bool, StepError> {
    let user = password.user.as_str();
    let ledger = Ledger::of(machine);
    let is_local = machine.directory().known_user(user)?.is_local;
    let is_foreign = !is_local || ledger.as_ref().is_some_and(|ledger| !ledger.has_created_user(user));
    let keeps_lock = is_foreign && password.lock == Lock::LockedIfNew;
    check(machine, password)?;
    if !is_local || keeps_lock && password.secret == Secret::Keep {
        return Ok(false);
    }
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    accounts.ensure_shadow(user);
    let found = accounts.shadow.field(user, SHADOW_HASH).unwrap_or_default().to_owned();
    let has_one = !matches!(found.trim_start_matches('!'), "" | "*");
    if password.set_later && has_one {
        return Ok(false);
    }
    let wanted = match &password.secret {
        Secret::Keep => None,
        _ if password.only_first && has_one => None,
        Secret::Hashed(hash) => Some(hash.expose().clone()),
        Secret::Plain(text) => {
            let path = std::path::Path::new("/dev/urandom");
            Some(crypt::hash(text.expose()).map_err(StepError::read(path))?)
        }
    };
    if wanted.is_some() {
        let changed = if password.expire { 0 } else { today() };
        accounts.shadow.set(user, SHADOW_CHANGED, &changed.to_string());
    }
    let lock = if keeps_lock && !found.starts_with(['!', '*']) { Lock::AsIs } else { password.lock };
    let hash = locked(wanted.as_deref().unwrap_or(&found), lock);
    accounts.shadow.set(user, SHADOW_HASH, &hash);
    accounts.end_ageing(user);
    let changed = accounts.changed();
    accounts.save()?;
    Ok(changed)
}

/// Fails if the user is missing, or if the step would change the password of a directory.
pub(super) fn check(machine: &Machine, password: &Password) -> Result<(), StepError> {
    let changes_nothing =
        password.secret == Secret::Keep && matches!(password.lock, Lock::LockedIfNew | Lock::Unlocked);
    if machine.directory().known_user(&password.user)?.is_local || changes_nothing {
        return Ok(());
    }
    Err(StepError::Directory { name: password.user.clone(), what: "password" })
}

/// Does not compare the password: the user may have changed or locked the password, and `chpasswd` removes locks.
pub(super) fn holds(machine: &Machine, password: &Password) -> Result<bool, StepError> {
    let user = password.user.as_str();
    // `lock_passwd: true` has the same hash as the default, which has left the account of an existing host unlocked.
    let is_due = password.lock == Lock::Locked
        && !password.set_later
        && Ledger::of(machine).is_some_and(|ledger| !ledger.has_created_user(user) && !ledger.has_locked(user))
        && !Accounts::load(machine)?.shadow.field(user, SHADOW_HASH).is_some_and(|hash| hash.starts_with(['!', '*']));
    Ok(!is_due && machine.directory().user(user)?.is_some())
}

/// Never unlocks an empty password: anyone could log in.
fn locked(hash: &str, lock: Lock) -> String {
    match lock {
        Lock::Locked | Lock::LockedIfNew if !hash.starts_with(['!', '*']) => format!("!{hash}"),
        Lock::Unlocked => match hash.trim_start_matches('!') {
            "" | "*" => hash.to_owned(),
            bare => bare.to_owned(),
        },
        Lock::Locked | Lock::LockedIfNew | Lock::AsIs => hash.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_password_stays_locked() {
        for (hash, lock, expected) in [
            ("$6$a$b", Lock::Locked, "!$6$a$b"),
            ("!$6$a$b", Lock::Locked, "!$6$a$b"),
            ("!$6$a$b", Lock::Unlocked, "$6$a$b"),
            ("", Lock::Locked, "!"),
            ("!", Lock::Unlocked, "!"),
            ("!*", Lock::Unlocked, "!*"),
            ("*", Lock::Locked, "*"),
            ("$6$a$b", Lock::AsIs, "$6$a$b"),
        ] {
            assert_eq!(locked(hash, lock), expected, "{hash} {lock:?}");
        }
    }
}
