//! Finds and ends the accounts and keys of people, also those that no document has given. All functions may block.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::PathBuf;

use muster_api::OwnerLogin;
use muster_api::access::{AccountState, Credentials, Endings, FoundKey};
use muster_cloudinit::{Barred, FileStep, Step, StepKind};

use crate::apply::steps::accounts::{Accounts, NUMBERS, SHADOW_EXPIRES, lock, today};
use crate::apply::steps::grants::may_use_sudo;
use crate::apply::steps::kinds::users;
use crate::apply::steps::{Machine, StepError, files};
use crate::resources::sshd_settings;

/// The day of expiry of such an account. Other days mean other things; see `REMOVED_DAY`.
const ENDED_DAY: &str = "3";
const REMOVED_KEYS: &str = "/var/backups/muster/removed-keys";
const KEY_FILES: [&str; 2] = [".ssh/authorized_keys", ".ssh/authorized_keys2"];

pub(in crate::apply) fn account_state(machine: &Machine, name: &str) -> Result<Option<AccountState>, StepError> {
    let Some(user) = machine.directory().user(name)? else { return Ok(None) };
    let day = Accounts::load(machine)?.shadow.field(name, SHADOW_EXPIRES).and_then(|day| day.parse::<i64>().ok());
    let has_shell = !user.shell.ends_with("/nologin") && !user.shell.ends_with("/false");
    Ok(Some(match () {
        () if user.uid == 0 || user.uid < *NUMBERS.start() && (!has_shell || user.home.starts_with("/var/")) => {
            AccountState::System
        }
        () if !user.is_local => AccountState::Directory,
        () if day.is_some_and(|day| (1..=today()).contains(&day)) => AccountState::Expired,
        () => AccountState::Open,
    }))
}

/// The known keys of a person, those that have their name as a comment, and those of their account.
pub(in crate::apply) fn find_keys(
    machine: &Machine,
    wanted: &Credentials,
    users: &BTreeSet<String>,
    problems: &mut Vec<String>,
) -> Vec<FoundKey> {
    let mut found = Vec::new();
    for (account, path) in key_files(machine, users, problems) {
        let is_wanted = |key: &FoundKey| wanted.account.as_ref() == Some(&account) || is_known(key, wanted);
        let mut text = String::new();
        let read = users::edit_keys(machine, &account, &path, |bytes| {
            text = String::from_utf8_lossy(bytes).into_owned();
            None
        });
        problems.extend(read.err().map(|error| error.one_line()));
        found.extend(text.lines().filter_map(|line| parse_key(&account, line)).filter(is_wanted));
    }
    found
}

fn named_by(key: &FoundKey) -> &str {
    key.comment.split('@').next().unwrap_or_default()
}

fn is_known(key: &FoundKey, wanted: &Credentials) -> bool {
    named_by(key).eq_ignore_ascii_case(&wanted.person) || wanted.keys.contains(&key.key)
}

/// Administrators put their keys into the accounts of others.
pub(in crate::apply) fn is_key_of_other(machine: &Machine, key: &FoundKey, wanted: &Credentials) -> bool {
    !is_known(key, wanted)
        && matches!(account_state(machine, named_by(key)), Ok(Some(state)) if state != AccountState::System)
}

/// The key of a CA is nobody's own.
fn parse_key(account: &str, line: &str) -> Option<FoundKey> {
    let mut words = line.split_whitespace();
    let key = words.find(|word| word.starts_with("AAAA"))?;
    let is_personal = !line.trim_start().starts_with('#') && !line.contains("cert-authority");
    let (fingerprint, comment) = (muster_pki::named::ssh_fingerprint(key)?, words.collect::<Vec<_>>().join(" "));
    is_personal.then(|| FoundKey { account: account.to_owned(), key: key.to_owned(), fingerprint, comment })
}

/// The files from which sshd takes the keys of all local accounts, and of these users.
fn key_files(machine: &Machine, users: &BTreeSet<String>, problems: &mut Vec<String>) -> Vec<(String, PathBuf)> {
    let settings = sshd_settings::read(machine.root()).into_iter().filter(|it| it.keyword == "authorizedkeysfile");
    let patterns: BTreeSet<String> = settings.flat_map(|it| it.arguments).chain(KEY_FILES.map(str::to_owned)).collect();
    let passwd = fs_err::read(machine.inside("/etc/passwd")).map_err(|error| problems.push(error.to_string()));
    let passwd = String::from_utf8_lossy(&passwd.unwrap_or_default()).into_owned();

    let (mut files, mut seen) = (Vec::new(), BTreeSet::new());
    let local = passwd.lines().filter_map(|line| Some(line.split_once(':')?.0));
    for name in local.chain(users.iter().map(String::as_str)) {
        let Ok(Some(user)) = machine.directory().user(name).map_err(|error| problems.push(error.one_line())) else {
            continue;
        };
        for pattern in &patterns {
            let path = pattern.replace("%h", &user.home).replace("%u", name).replace("%U", &user.uid.to_string());
            let path = if path.starts_with('/') { path } else { format!("{}/{path}", user.home) };
            for path in sshd_settings::expand(machine.root(), &path) {
                files.extend(seen.insert(path.clone()).then(|| (name.to_owned(), path)));
            }
        }
    }
    files
}

/// The programs from which sshd also takes keys, apart from those that only read one of these files.
pub(in crate::apply) fn key_commands(machine: &Machine) -> BTreeSet<String> {
    let files = key_files(machine, &BTreeSet::new(), &mut Vec::new());
    let is_key_file = |word: &String| files.iter().any(|(_, path)| *path == machine.inside(word));
    let settings = sshd_settings::read(machine.root()).into_iter();
    let commands = settings.filter(|it| it.keyword == "authorizedkeyscommand" && !it.arguments.iter().any(is_key_file));
    commands.filter_map(|it| it.arguments.into_iter().next()).filter(|program| program != "none").collect()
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
    users: &BTreeSet<String>,
    problems: &mut Vec<String>,
) {
    let barred = machine.barred.lock().clone();
    if let Err(error) = save_keys(machine, &barred, users) {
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
    for (account, path) in key_files(machine, users, problems) {
        results.push(users::edit_keys(machine, &account, &path, |text| {
            let lines = text.split_inclusive(|byte| *byte == b'\n');
            let kept: Vec<&[u8]> = lines.filter(|line| !barred.has_key_of(&String::from_utf8_lossy(line))).collect();
            Some(kept.concat()).filter(|kept| kept != text)
        }));
    }
    problems.extend(results.into_iter().filter_map(Result::err).map(|error| error.one_line()));
}

/// No file of the cluster may have these lines, and the ending may be a mistake.
fn save_keys(machine: &Machine, barred: &Barred, users: &BTreeSet<String>) -> std::io::Result<()> {
    let mut lines = Vec::new();
    for (account, path) in key_files(machine, users, &mut Vec::new()) {
        let note = |bytes: &[u8]| {
            let text = String::from_utf8_lossy(bytes);
            let removed = text.lines().filter(|line| barred.has_key_of(line));
            lines.extend(removed.map(|line| format!("# {}\n{line}\n", path.display())));
            None
        };
        // The removal reports files that cannot be read.
        users::edit_keys(machine, &account, &path, note).ok();
    }
    if lines.is_empty() {
        return Ok(());
    }
    let path = machine.inside(REMOVED_KEYS);
    path.parent().map(muster_stdx::create_private_dir).transpose()?;
    muster_stdx::append_private(&path)?.write_all(lines.concat().as_bytes())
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
