//! Finds the files from which sshd takes keys, reads them, and removes keys from them. All functions may block.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::PathBuf;

use muster_api::access::{Endings, FoundKey};
use muster_cloudinit::Barred;

use super::people::is_of_system;
use crate::apply::steps::kinds::users;
use crate::apply::steps::{Machine, StepError};
use crate::resources::sshd_settings;

const REMOVED_KEYS: &str = "/var/backups/muster/removed-keys";
const USUAL_PATTERNS: [&str; 2] = [".ssh/authorized_keys", ".ssh/authorized_keys2"];

/// It need not exist.
pub(super) struct KeyFile {
    pub(super) account: String,
    pub(super) path: PathBuf,
    /// Whether sshd reads it for all accounts.
    pub(super) is_common: bool,
}

/// The text is empty if the file does not exist.
pub(in crate::apply) struct KeyText {
    pub(in crate::apply) account: String,
    pub(in crate::apply) path: PathBuf,
    pub(in crate::apply) text: Result<String, StepError>,
}

/// The files of a node, each with the keys that leave it.
pub(in crate::apply) struct KeyRemoval(Vec<(KeyFile, Barred)>);

impl KeyFile {
    pub(super) fn keys(&self, machine: &Machine) -> Result<Vec<FoundKey>, StepError> {
        Ok(self.text(machine)?.lines().filter_map(|line| parse_key(&self.account, line)).collect())
    }

    pub(super) fn text(&self, machine: &Machine) -> Result<String, StepError> {
        let mut text = String::new();
        users::edit_keys(machine, &self.account, &self.path, |bytes| {
            text = String::from_utf8_lossy(bytes).into_owned();
            None
        })?;
        Ok(text)
    }

    /// Whether another account has the same file, through a link or a common home.
    pub(super) fn is_shared(&self, files: &[Self]) -> bool {
        let Ok(own) = fs_err::canonicalize(&self.path) else { return false };
        let mut others = files.iter().filter(|other| other.account != self.account);
        others.any(|other| fs_err::canonicalize(&other.path).is_ok_and(|path| path == own))
    }
}

impl KeyRemoval {
    /// Covers the barred keys in all local accounts and in those of `users`, and the further keys of barred accounts.
    pub(in crate::apply) fn new(
        machine: &Machine,
        endings: &Endings,
        users: &BTreeSet<String>,
        problems: &mut Vec<String>,
    ) -> Self {
        let barred = machine.barred.lock().clone();
        let files = of_node(machine, users, problems);
        let leaving = |file: &KeyFile| {
            let mut keys = barred.keys.clone();
            if barred.accounts.contains(&file.account) && !file.is_shared(&files) {
                let owners = endings.in_force().filter(|person| person.account.as_ref() == Some(&file.account));
                keys.extend(owners.flat_map(|person| person.keys_of_account.iter().cloned()));
            }
            Barred { keys, ..Barred::default() }
        };
        let leaving: Vec<Barred> = files.iter().map(leaving).collect();
        Self(files.into_iter().zip(leaving).collect())
    }

    /// No file of the cluster may have these lines, and the ending may be a mistake.
    pub(super) fn save(&self, machine: &Machine) -> std::io::Result<()> {
        let mut lines = Vec::new();
        for (file, leaving) in &self.0 {
            // The removal reports files that cannot be read.
            let text = file.text(machine).unwrap_or_default();
            let removed = text.lines().filter(|line| leaving.has_key_of(line));
            lines.extend(removed.map(|line| format!("# {}\n{line}\n", file.path.display())));
        }
        if lines.is_empty() {
            return Ok(());
        }
        let path = machine.inside(REMOVED_KEYS);
        path.parent().map(muster_stdx::create_private_dir).transpose()?;
        muster_stdx::append_private(&path)?.write_all(lines.concat().as_bytes())
    }

    /// Returns a result for each file.
    pub(super) fn carry_out(&self, machine: &Machine) -> Vec<Result<(), StepError>> {
        let edit = |(file, leaving): &(KeyFile, Barred)| {
            users::edit_keys(machine, &file.account, &file.path, |text| {
                let lines = text.split_inclusive(|byte| *byte == b'\n');
                let kept: Vec<&[u8]> =
                    lines.filter(|line| !leaving.has_key_of(&String::from_utf8_lossy(line))).collect();
                Some(kept.concat()).filter(|kept| kept != text)
            })
        };
        self.0.iter().map(edit).collect()
    }
}

/// The files of all local accounts, and of these users.
pub(super) fn of_node(machine: &Machine, users: &BTreeSet<String>, problems: &mut Vec<String>) -> Vec<KeyFile> {
    let names = account_names(machine, users, problems);
    of_accounts(machine, &names, problems)
}

/// The files of the local accounts, with their texts.
pub(in crate::apply) fn local_texts(machine: &Machine, problems: &mut Vec<String>) -> Vec<KeyText> {
    let files = of_node(machine, &BTreeSet::new(), problems).into_iter();
    files.map(|file| KeyText { text: file.text(machine), account: file.account, path: file.path }).collect()
}

/// The local accounts in their order, which begins with root, and then these users.
pub(super) fn account_names(machine: &Machine, users: &BTreeSet<String>, problems: &mut Vec<String>) -> Vec<String> {
    let passwd = fs_err::read(machine.inside("/etc/passwd")).map_err(|error| problems.push(error.to_string()));
    let passwd = String::from_utf8_lossy(&passwd.unwrap_or_default()).into_owned();
    let local = passwd.lines().filter_map(|line| Some(line.split_once(':')?.0));

    let mut seen = BTreeSet::new();
    local.chain(users.iter().map(String::as_str)).filter(|name| seen.insert(*name)).map(str::to_owned).collect()
}

/// A file that sshd reads for all accounts is listed once, with the first of them.
pub(super) fn of_accounts(machine: &Machine, names: &[String], problems: &mut Vec<String>) -> Vec<KeyFile> {
    let settings = sshd_settings::read(machine.root()).into_iter().filter(|it| it.keyword == "authorizedkeysfile");
    let patterns: BTreeSet<String> =
        settings.flat_map(|it| it.arguments).chain(USUAL_PATTERNS.map(str::to_owned)).collect();

    let (mut files, mut seen) = (Vec::new(), BTreeSet::new());
    for name in names {
        let Ok(Some(user)) = machine.directory().user(name).map_err(|error| problems.push(error.one_line())) else {
            continue;
        };
        let mut paths = BTreeMap::new();
        for pattern in &patterns {
            let is_common = pattern.starts_with('/') && !pattern.contains('%');
            let path = pattern.replace("%h", &user.home).replace("%u", name).replace("%U", &user.uid.to_string());
            let path = if path.starts_with('/') { path } else { format!("{}/{path}", user.home) };
            for path in sshd_settings::expand(machine.root(), &path) {
                // Accounts of programs often have the home of root.
                if seen.insert(path.clone()) || !is_common && !is_of_system(&user) {
                    paths.insert(path, is_common);
                }
            }
        }
        files.extend(paths.into_iter().map(|(path, is_common)| KeyFile { account: name.clone(), path, is_common }));
    }
    files
}

/// The programs from which sshd also takes keys, apart from those that only read one of these files.
pub(in crate::apply) fn key_commands(machine: &Machine) -> BTreeSet<String> {
    let files = of_node(machine, &BTreeSet::new(), &mut Vec::new());
    let is_key_file = |word: &String| files.iter().any(|file| file.path == machine.inside(word));
    let settings = sshd_settings::read(machine.root()).into_iter();
    let commands = settings.filter(|it| it.keyword == "authorizedkeyscommand" && !it.arguments.iter().any(is_key_file));
    commands.filter_map(|it| it.arguments.into_iter().next()).filter(|program| program != "none").collect()
}

fn parse_key(account: &str, line: &str) -> Option<FoundKey> {
    if line.trim_start().starts_with('#') {
        return None;
    }
    let mut words = line.split_whitespace();
    let key = words.find(|word| word.starts_with("AAAA"))?;
    let (options, _) = line.split_once(key)?;
    Some(FoundKey {
        account: account.to_owned(),
        key: key.to_owned(),
        fingerprint: muster_pki::named::ssh_fingerprint(key)?,
        comment: words.collect::<Vec<_>>().join(" "),
        is_authority: options.to_lowercase().contains("cert-authority"),
    })
}
