//! Finds the files that a configuration removes, and that the account which logs in to a host may need. Pure.

use std::collections::BTreeSet;

use muster_api::Removal;
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Absent, FileStep, Item, Step, StepKind, keys_of};
use muster_provider::LoginAccount;

use super::lockouts::{call, rules};

/// The functions for the calls of this module.
pub(super) const FUNCTIONS: &str = include_str!("login_files.sh");

/// What a host loses of the files that may belong to sshd or sudo.
pub(super) struct LoginFiles<'a> {
    edit: &'a NodeEdit,
    /// The paths that are declared absent.
    absent: Vec<&'a str>,
    /// The paths of the files that are deleted, or get their earlier content back.
    removed: Vec<String>,
    /// The appended texts that are taken out.
    additions: Vec<&'a FileStep>,
}

impl<'a> LoginFiles<'a> {
    /// `removals`: those of the node's preview. Without one, a document that `prunes` may remove all that has left.
    pub(super) fn new(edit: &'a NodeEdit, removals: Option<&[Removal]>) -> Self {
        let leaving: BTreeSet<String> = match removals {
            Some(removals) => removals.iter().map(|removal| removal.item.clone()).collect(),
            None if edit.next.prunes => edit.left.iter().map(|effect| effect.item.to_string()).collect(),
            None => BTreeSet::new(),
        };
        let paths = leaving.iter().filter_map(|item| item.strip_prefix("file:"));
        let removed: Vec<String> = paths.filter(|path| may_be_needed(path)).map(str::to_owned).collect();

        let mut absent = Vec::new();
        for step in &edit.next.steps {
            // A preview also lists a file that has appeared again.
            if let StepKind::Absent(Absent(path)) = &step.kind
                && (removed.contains(path) || removals.is_none() && may_be_needed(path))
            {
                absent.push(path.as_str());
            }
        }

        let loses_text = |step: &&Step| {
            let mut own = step.effects().into_iter().map(|effect| effect.item);
            own.any(|item| matches!(item, Item::Addition { .. }) && leaving.contains(&item.to_string()))
        };
        let appending = edit.applied_steps().iter().filter(|step| file_of(step).is_some_and(|file| file.append));
        let additions = appending.filter(loses_text).filter_map(file_of).collect();
        Self { edit, absent, removed, additions }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.absent.is_empty() && self.removed.is_empty() && self.additions.is_empty()
    }

    /// `line`: the account's key as a line of `authorized_keys`, if it is known.
    pub(super) fn calls(&self, account: &LoginAccount, line: Option<&str>) -> Vec<String> {
        let (applied, steps) = (self.edit.applied_steps(), &self.edit.next.steps);
        let name = account.name.as_str();
        let mut calls: Vec<String> = self.absent.iter().map(|path| call(["declared_absent", path])).collect();
        calls.extend(self.removed.iter().map(|path| call(["removed_file", path])));
        for file in &self.additions {
            calls.push(call(["removed_text", &file.path, &String::from_utf8_lossy(&file.content)]));
        }
        calls.push(call(["lost_sshd_files", name]));

        let key = line.and_then(|line| line.split_whitespace().nth(1)).unwrap_or_default();
        let written: Vec<&FileStep> = steps.iter().filter_map(file_of).collect();
        let with_key = written.iter().filter(|file| String::from_utf8_lossy(&file.content).contains(key));
        let paths: Vec<&str> = with_key.map(|file| file.path.as_str()).collect();
        let is_listed = keys_of(steps, name).any(|listed| listed.contains(key));
        calls.push(call(["lost_key_files", name, key, &is_listed.to_string(), &paths.join("\n")]));

        if name != "root" {
            if !rules(applied, name).is_empty() {
                calls.push(call(["removed_file", &sudo_file(name)]));
            }
            let mut given: Vec<String> = rules(steps, name).iter().map(|rule| format!("{name} {rule}")).collect();
            if self.absent.contains(&sudo_file(name).as_str()) {
                given.clear();
            }
            let sudoers = written.iter().filter(|file| is_read_by_sudo(&file.path));
            given.extend(sudoers.map(|file| String::from_utf8_lossy(&file.content).into_owned()));
            let tag = if account.sudo_needs_password { "" } else { "NOPASSWD" };
            calls.push(call(["lost_sudo_files", name, tag, &given.join("\n")]));
        }
        calls
    }
}

fn sudo_file(user: &str) -> String {
    format!("/etc/sudoers.d/90-muster-{}", user.replace('.', "_2e"))
}

/// Other files cost no log-in to the host.
fn may_be_needed(path: &str) -> bool {
    ["ssh", "sudoers", "authorized"].iter().any(|word| path.contains(word))
}

fn is_read_by_sudo(path: &str) -> bool {
    path == "/etc/sudoers" || path.strip_prefix("/etc/sudoers.d/").is_some_and(|name| !name.contains(['.', '~', '/']))
}

fn file_of(step: &Step) -> Option<&FileStep> {
    match &step.kind {
        StepKind::File(file) if may_be_needed(&file.path) => Some(file),
        _ => None,
    }
}
