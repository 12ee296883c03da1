//! Finds out whether a user has an access by other means than the document, so that it is not reported as revoked.
//! All functions change nothing, but may block.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use muster_cloudinit::{Grant, GrantKind};

use crate::apply::steps::accounts::Accounts;
use crate::apply::steps::kinds::users::sudo_file;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError, files};

/// What keeps the user in the group without its line in `/etc/group`, for people.
pub(super) fn predict_membership(machine: &Machine, user: &str, group: &str) -> Result<Option<String>, StepError> {
    let is_primary = |gid| matches!(machine.directory().user(user), Ok(Some(account)) if account.gid == gid);
    if Accounts::load(machine)?.has_group(group) && !machine.directory().gid(group).is_ok_and(is_primary) {
        return Ok(None);
    }
    membership(machine, user, group)
}

/// The same after the user has left that line. It asks for the groups that a log-in would get.
pub(super) fn membership(machine: &Machine, user: &str, group: &str) -> Result<Option<String>, StepError> {
    let directory = machine.directory();
    let (Some(account), Some(_)) = (directory.user(user)?, directory.group(group)?) else { return Ok(None) };
    let gid = directory.gid(group)?;
    let source =
        if account.gid == gid { "it is the account's primary group" } else { "a directory has that membership" };
    Ok(directory.groups_of(user)?.contains(&gid).then(|| format!("{user} stays in the group {group}, since {source}")))
}

/// Names the files that the cluster does not write, and that have a rule for this user or for a group that is not among the
/// `declared` ones.
pub(super) fn sudo_rules(
    machine: &Machine,
    user: &str,
    declared: &BTreeSet<Grant>,
) -> Result<Option<String>, StepError> {
    let included = fs_err::read_dir(machine.inside("/etc/sudoers.d")).into_iter().flatten().flatten();
    let is_read = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !name.contains('.') && !name.ends_with('~') && *path != sudo_file(machine, user)
    };
    let mut paths: Vec<PathBuf> = included.map(|entry| entry.path()).filter(is_read).collect();
    paths.push(machine.inside("/etc/sudoers"));
    paths.sort();

    let mut names = BTreeSet::from([user.to_owned()]);
    if machine.directory().user(user)?.is_some() {
        let accounts = Accounts::load(machine)?;
        let groups = machine.directory().groups_of(user)?.into_iter().map(|gid| accounts.group.name_of(gid));
        let is_declared =
            |group: &String| declared.contains(&Grant { user: user.to_owned(), kind: GrantKind::Group(group.clone()) });
        names.extend(groups.filter(|group| !is_declared(group)).map(|group| format!("%{group}")));
    }

    let mut found = Vec::new();
    for path in paths {
        if has_rule_for(&path, &mut names)? && !Ledger::on(machine).has_written(&path) {
            found.push(machine.path_on_node(&path));
        }
    }
    Ok((!found.is_empty()).then(|| format!("{user} can still use sudo by a rule in {}", found.join(" and "))))
}

/// Adds the aliases to the `names` that include one of them.
fn has_rule_for(path: &Path, names: &mut BTreeSet<String>) -> Result<bool, StepError> {
    let text = if path.is_file() && !path.is_symlink() { files::read(path)? } else { None };
    let text = String::from_utf8_lossy(&text.unwrap_or_default()).replace(", ", ",");
    let mut has_rule = false;
    for line in text.lines() {
        let is_named = |list: &str| list.split(',').any(|name| names.contains(name.trim()));
        match line.trim_start().strip_prefix("User_Alias").and_then(|rest| rest.split_once('=')) {
            Some((alias, members)) if is_named(members) => drop(names.insert(alias.trim().to_owned())),
            Some(_) => {}
            None => has_rule |= line.split_whitespace().next().is_some_and(is_named),
        }
    }
    Ok(has_rule)
}
