//! Sets passwords and locks in `/etc/shadow`. The file is written directly, because a tool would expose the password in its
//! arguments, or need PAM.

mod crypt;

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::{Lock, Password, Secret};

use crate::apply::journal::StepDetails;
use crate::apply::steps::accounts::{Accounts, SHADOW_CHANGED, SHADOW_HASH, lock, today};
use crate::apply::steps::context::Machine;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Applied, Context, StepError};

#[async_trait]
impl Applies for Password {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        let user = &self.user;
        if done.is_some() {
            return Ok(unless(holds(machine, self)?, "/etc/shadow", format!("the password of {user} is set again")));
        }
        if self.set_later || machine.directory().user(user)?.is_none() {
            return Ok(Vec::new());
        }
        let hash = stored_hash(machine, user)?;
        let has_one = !matches!(hash.trim_start_matches('!'), "" | "*");
        let is_foreign = Ledger::of(machine).is_some_and(|ledger| !ledger.has_created_user(user));
        let locks = self.lock == Lock::Locked || self.lock == Lock::LockedIfNew && !is_foreign;
        let changes = [
            (self.secret != Secret::Keep && !(self.only_first && has_one), "replaced"),
            (self.lock == Lock::Unlocked && has_one && is_locked(&hash), "unlocked"),
            (locks && !is_locked(&hash), "locked"),
        ];
        let changes = changes.into_iter().filter(|(happens, _)| *happens);
        Ok(changes
            .map(|(_, what)| Difference::new("/etc/shadow", format!("the password of {user} is {what}")))
            .collect())
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([check(machine, self)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        apply(context.machine, self).await.map(Applied::changed)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "chpasswd: {expire: false, users: [{name: root, password: $6$s$one}]}",
                "chpasswd: {expire: false, users: [{name: root, password: $6$s$two}]}",
            ],
            setup: "",
            existing: "echo 'root:$6$s$theirs:19000:0:99999:7:::' > etc/shadow",
            by_hand: "",
            probe: "cut -d: -f2 etc/shadow",
            shows: ["$6$s$one", "$6$s$two"],
            kept: &[],
        }
    }
}

/// `*` if the account has no entry.
pub(super) fn stored_hash(machine: &Machine, user: &str) -> Result<String, StepError> {
    Ok(Accounts::load(machine)?.shadow.field(user, SHADOW_HASH).unwrap_or("*").to_owned())
}

pub(super) fn is_locked(hash: &str) -> bool {
    hash.starts_with(['!', '*'])
}

async fn apply(machine: &Machine, password: &Password) -> Result<bool, StepError> {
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
    accounts.adjust_ageing(user);
    let changed = accounts.changed();
    accounts.save()?;
    Ok(changed)
}

/// Fails if the user is missing, or if the step would change the password of a directory.
fn check(machine: &Machine, password: &Password) -> Result<(), StepError> {
    let changes_nothing =
        password.secret == Secret::Keep && matches!(password.lock, Lock::LockedIfNew | Lock::Unlocked);
    if machine.directory().known_user(&password.user)?.is_local || changes_nothing {
        return Ok(());
    }
    Err(StepError::Directory { name: password.user.clone(), what: "password" })
}

/// Does not compare the password: the user may have changed or locked the password, and `chpasswd` removes locks.
fn holds(machine: &Machine, password: &Password) -> Result<bool, StepError> {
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
