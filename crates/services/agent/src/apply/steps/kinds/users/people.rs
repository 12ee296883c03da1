//! Finds and ends the accounts and keys of people, also those that no document has given. All functions may block.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::OwnerLogin;
use muster_api::access::{AccountState, Credentials, Endings, FoundKey};
use muster_cloudinit::{Barred, FileStep, Step, StepKind};
use muster_sys::accounts::User;

use super::key_files::{self, KeyRemoval};
use crate::apply::steps::accounts::{Accounts, NUMBERS, SHADOW_EXPIRES, lock, today};
use crate::apply::steps::grants::sudo::may_use_sudo;
use crate::apply::steps::kinds::users;
use crate::apply::steps::{Machine, StepError, files};

/// The day of expiry of such an account. Other days mean other things; see `REMOVED_DAY`.
const ENDED_DAY: &str = "3";

pub(in crate::apply) fn account_state(machine: &Machine, name: &str) -> Result<Option<AccountState>, StepError> {
    let Some(user) = machine.directory().user(name)? else { return Ok(None) };
    Ok(Some(state_of(&user, &Accounts::load(machine)?)))
}

pub(super) fn state_of(user: &User, accounts: &Accounts) -> AccountState {
    let day = accounts.shadow.field(&user.name, SHADOW_EXPIRES).and_then(|day| day.parse::<i64>().ok());
    match () {
        () if is_of_system(user) => AccountState::System,
        () if !user.is_local => AccountState::Directory,
        () if day.is_some_and(|day| (1..=today()).contains(&day)) => AccountState::Expired,
        () => AccountState::Open,
    }
}

pub(super) fn is_of_system(user: &User) -> bool {
    let has_shell = !user.shell.ends_with("/nologin") && !user.shell.ends_with("/false");
    user.uid == 0 || user.uid < *NUMBERS.start() && (!has_shell || user.home.starts_with("/var/"))
}

/// The known keys of a person, those that have their name as a comment, and those of their account. The key of a CA is
/// nobody's own.
pub(in crate::apply) fn find_keys(
    machine: &Machine,
    wanted: &Credentials,
    users: &BTreeSet<String>,
    problems: &mut Vec<String>,
) -> Vec<FoundKey> {
    let mut found = Vec::new();
    for file in key_files::of_node(machine, users, problems) {
        let is_own = wanted.account.as_ref() == Some(&file.account);
        let keys = file.keys(machine).map_err(|error| problems.push(error.one_line())).unwrap_or_default();
        found.extend(keys.into_iter().filter(|key| !key.is_authority && (is_own || is_known(key, wanted))));
    }
    found
}

fn is_known(key: &FoundKey, wanted: &Credentials) -> bool {
    key.named_user().eq_ignore_ascii_case(&wanted.person) || wanted.keys.contains(&key.key)
}

/// Administrators put their keys into the accounts of others.
pub(in crate::apply) fn is_key_of_other(machine: &Machine, key: &FoundKey, wanted: &Credentials) -> bool {
    !is_known(key, wanted)
        && matches!(account_state(machine, key.named_user()), Ok(Some(state)) if state != AccountState::System)
}

/// What these endings bar on this node: everything but the way in of its owner. What is `barred` already stays so.
pub(in crate::apply) fn to_bar(
    machine: &Machine,
    endings: &Endings,
    (login, barred): (&OwnerLogin, &Barred),
    problems: &mut Vec<String>,
) -> Barred {
    let mut new = Barred::default();
    for credentials @ Credentials { person, account, keys, spares_logins, .. } in endings.in_force() {
        let is_needed = |account: &String| match login {
            _ if barred.accounts.contains(account) => false,
            OwnerLogin::None => false,
            OwnerLogin::Account { name, .. } => name == account,
            OwnerLogin::Unknown => may_use_sudo(machine, account),
        };
        let is_own_key = |key: &String| match login {
            OwnerLogin::Account { key: Some(own), .. } => own.contains(key),
            OwnerLogin::Unknown if !barred.keys.contains(key) => {
                let found = find_keys(machine, credentials, &BTreeSet::new(), &mut Vec::new());
                found.iter().any(|it| it.key == *key && (it.account == "root" || may_use_sudo(machine, &it.account)))
            }
            _ => false,
        };
        if account.iter().any(is_needed) || keys.iter().any(is_own_key) {
            problems.push(format!("{person} keeps the account or key with which Muster may log in"));
        }
        let is_personal =
            |account: &&String| !matches!(account_state(machine, account), Ok(Some(AccountState::System)));
        new.accounts.extend(account.iter().filter(is_personal).filter(|account| !is_needed(account)).cloned());
        new.logins.extend((!spares_logins).then(|| person.clone()));
        new.keys.extend(keys.iter().filter(|key| !is_own_key(key)).cloned());
    }
    new
}

/// Without a record, so that it outlasts the cluster.
pub(super) fn expire_if_barred(machine: &Machine, accounts: &mut Accounts, name: &str) {
    if machine.barred.lock().accounts.contains(name) && accounts.passwd.row(name).is_some() {
        accounts.ensure_shadow(name);
        accounts.shadow.replace(name, SHADOW_EXPIRES, ENDED_DAY.as_bytes());
    }
}

/// Adds the days of expiry that these accounts have now, unless they are those of an ending.
pub(in crate::apply) fn note_expiries(
    machine: &Machine,
    barred: &Barred,
    days: &mut BTreeMap<String, String>,
) -> Result<(), StepError> {
    let accounts = Accounts::load(machine)?;
    for name in &barred.accounts {
        let day = accounts.shadow.field(name, SHADOW_EXPIRES).unwrap_or_default();
        days.extend((day != ENDED_DAY).then(|| (name.clone(), day.to_owned())));
    }
    Ok(())
}

/// Lets the barred accounts expire, and gives those that no longer are their earlier `days` back.
pub(in crate::apply) async fn set_expiries(
    machine: &Machine,
    days: &BTreeMap<String, String>,
) -> Result<(), StepError> {
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    let barred = machine.barred.lock().accounts.clone();
    for (name, day) in days.iter().filter(|(name, _)| !barred.contains(*name)) {
        if accounts.shadow.field(name, SHADOW_EXPIRES) == Some(ENDED_DAY) {
            accounts.shadow.replace(name, SHADOW_EXPIRES, day.as_bytes());
        }
    }
    for name in &barred {
        expire_if_barred(machine, &mut accounts, name);
    }
    accounts.save()
}

/// Removes the barred keys, sudo rules and logins. What fails for one file does not stop the rest.
pub(in crate::apply) fn remove_rights(
    machine: &Machine,
    steps: &[Step],
    keys: &KeyRemoval,
    problems: &mut Vec<String>,
) {
    let barred = machine.barred.lock().clone();
    if let Err(error) = keys.save(machine) {
        // Access ends also on a full disk.
        tracing::warn!(%error, "cannot save the keys that are removed");
    }
    let mut results: Vec<Result<(), StepError>> = Vec::new();
    for step in steps {
        if let StepKind::File(file) = &step.kind
            && barred.restrict_file(file).is_some()
        {
            results.push(restrict_file(machine, &barred, file));
        }
    }
    for name in barred.accounts.iter().filter(|name| matches!(machine.directory().user(name), Ok(Some(_)))) {
        results.push(users::restrict_keys(machine, name, &[], None));
        results.extend(users::sudo_file(machine, name).exists().then(|| users::remove_sudo_file(machine, name)));
    }
    results.extend(keys.carry_out(machine));
    problems.extend(results.into_iter().filter_map(Result::err).map(|error| error.one_line()));
}

/// Keeps the lines that others have added to a file of the configuration.
fn restrict_file(machine: &Machine, barred: &Barred, file: &FileStep) -> Result<(), StepError> {
    let path = files::resolve(machine, &file.path)?;
    let found = FileStep { content: files::read(&path)?.unwrap_or_default(), ..file.clone() };
    match barred.restrict_file(&found) {
        None => Ok(()),
        Some(new) if !file.append && Some(&new) == barred.restrict_file(file).as_ref() => {
            files::apply(machine, &new).map(drop)
        }
        Some(new) => files::update(machine, &path, &new.content, files::Access::of(machine, file)?).map(drop),
    }
}
