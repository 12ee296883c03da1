//! Finds the changes of a configuration after which the account that logs in to a host could no longer work as root. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::Removal;
use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{
    AccountField, Grant, GrantKind, Item, Lock, Secret, Step, StepKind, Unit, UnitState, User, keys_of,
};
use muster_provider::LoginAccount;
use muster_types::Timestamp;
use muster_types::shell::quote;

use super::login_files::LoginFiles;

/// The functions for the calls of this module.
pub(super) const FUNCTIONS: &str = include_str!("lockouts.sh");
/// Distributions let their members use `sudo`.
const ADMINISTRATORS: [&str; 3] = ["admin", "sudo", "wheel"];
const SECONDS_PER_DAY: i64 = 86_400;

/// Whether the edit could lock any account out.
pub(crate) fn may_lock_out(edit: &NodeEdit) -> bool {
    Lockouts::of(edit).affects_accounts() || !LoginFiles::new(edit, None).is_empty()
}

/// Finds what an edit does to the accounts of a host.
#[derive(Clone, Copy)]
pub(super) struct Lockouts<'a> {
    edit: &'a NodeEdit,
    applied: &'a [Step],
    steps: &'a [Step],
    revoked: &'a [Grant],
}

impl<'a> Lockouts<'a> {
    pub(super) fn of(edit: &'a NodeEdit) -> Self {
        Self { edit, applied: edit.applied_steps(), steps: &edit.next.steps, revoked: &edit.access.revoked }
    }

    /// With what the node says that it would revoke. It leaves the owner's account the groups that the host had given it.
    pub(super) fn revoking(self, revoked: &'a [Grant]) -> Self {
        Self { revoked, ..self }
    }

    /// Whether any account could be locked out. If not, no log-in is needed to find out which one Muster uses.
    pub(super) fn affects_accounts(self) -> bool {
        let (old_users, new_users) = (users(self.applied), users(self.steps));
        let affects = |step: &Step| match &step.kind {
            StepKind::User(User { name, shell, home, expires_day, sudo, .. }) => {
                let has_other_rules = old_users.get(name).map_or(!sudo.is_empty(), |old| old.sudo != *sudo);
                shell.is_some() || home.is_some() || expires_day.is_some() || has_other_rules
            }
            StepKind::Password(password) => password.lock == Lock::Locked || password.expire,
            StepKind::Mount(_) => true,
            StepKind::Unit(unit) => self.stops_sshd(unit),
            _ => false,
        };
        self.edit.has_unknown_past()
            || !self.edit.access.revoked.is_empty()
            || self.edit.changed_steps().any(affects)
            || !keys(self.applied).is_subset(&keys(self.steps))
            || old_users.values().any(|old| leaves_administrators(old, new_users.get(&old.name).copied()))
    }

    /// The reasons that do not depend on the host.
    pub(super) fn reasons(self, account: &LoginAccount) -> Vec<&'static str> {
        let mut reasons: Vec<_> = self.edit.changed_steps().filter_map(|step| self.lockout(step, account)).collect();
        if account.sudo_needs_password && self.lost(&account.name).contains(&GrantKind::Password) {
            reasons.push("`sudo` needs the password that is revoked");
        }
        reasons
    }

    fn lockout(self, step: &Step, account: &LoginAccount) -> Option<&'static str> {
        match &step.kind {
            StepKind::User(user) if user.name == account.name => {
                let today = Timestamp::now().as_second() / SECONDS_PER_DAY;
                if matches!(user.shell.as_deref().map(base_name), Some("nologin" | "false" | "true")) {
                    return Some("its new shell runs no commands");
                }
                user.expires_day.filter(|day| (0..=today).contains(day)).map(|_| "its `expiredate` has passed")
            }
            StepKind::Unit(unit) if self.stops_sshd(unit) => Some("`units` stops the SSH server"),
            StepKind::Password(password) if password.user != account.name => None,
            StepKind::Password(password) if password.expire && password.secret != Secret::Keep => {
                Some("sshd refuses commands while its password is expired; set `expire: false`")
            }
            StepKind::Password(password) if password.lock == Lock::Locked && !password.set_later => {
                let gets_rule = rules(self.steps, &account.name).iter().any(|rule| is_without_password(rule));
                (account.sudo_needs_password && !gets_rule)
                    .then_some("`sudo` needs the password that `lock_passwd` locks")
            }
            _ => None,
        }
    }

    /// The calls that check the account's shell and its right to use `sudo`.
    pub(super) fn account_calls(self, account: &LoginAccount) -> Vec<String> {
        let (name, mut calls) = (account.name.as_str(), Vec::new());
        let shell = self.changed_user(name).and_then(|user| user.shell.as_deref());
        calls.extend(shell.filter(|shell| !self.may_install(shell)).map(|shell| call(["missing_shell", shell])));
        if name == "root" {
            return calls;
        }
        let (old, new) = (rules(self.applied, name), rules(self.steps, name));
        // The last matching rule counts, and the cluster's file comes after the usual ones.
        let asks = new.iter().rfind(|rule| rule.ends_with("ALL")).is_some_and(|rule| !rule.contains("NOPASSWD"));
        if asks && old != new && !account.sudo_needs_password && !self.sets_password(name) {
            calls.push(call(["rule_with_password", name]));
        }
        let lost = self.lost(name);
        let is_lost = |group: &&str| lost.contains(&GrantKind::Group((*group).to_owned()));
        let groups: Vec<&str> = ADMINISTRATORS.into_iter().filter(is_lost).collect();
        let lost_rules = old.len() + usize::from(self.loses_primary_sudo(name));
        let joins = |user: &User| {
            user.groups.iter().chain(&user.primary_group).any(|group| ADMINISTRATORS.contains(&group.as_str()))
        };
        if new.is_empty() && (lost_rules > 0 || !groups.is_empty()) && !self.changed_user(name).is_some_and(joins) {
            calls.push(format!("{} {}", call(["dropped_sudo", name, &lost_rules.to_string()]), groups.join(" ")));
        }
        calls
    }

    /// Whether `key_calls` may return anything.
    pub(super) fn affects_keys(self, name: &str) -> bool {
        !self.checks_of_key(name, "").is_empty()
    }

    /// The calls that check whether the account keeps this key, given as a line of `authorized_keys`.
    pub(super) fn key_calls(self, name: &str, line: &str) -> Vec<String> {
        let is_unlisted = |key: &&str| !keys_of(self.steps, name).any(|listed| listed.contains(key));
        line.split_whitespace().nth(1).filter(is_unlisted).map(|key| self.checks_of_key(name, key)).unwrap_or_default()
    }

    fn checks_of_key(self, name: &str, key: &str) -> Vec<String> {
        let mut calls = Vec::new();
        let is_dropped = |old: &String| old.contains(key) && !keys_of(self.steps, name).any(|new| new == old);
        if keys_of(self.applied, name).any(is_dropped) {
            calls.push(call(["dropped_key", name, key]));
        }
        let home = self.changed_user(name).and_then(|user| user.home.as_deref());
        calls.extend(home.map(|home| call(["moved_home", name, key, home])));
        for step in self.edit.changed_steps() {
            if let StepKind::Mount(mount) = &step.kind
                && mount.point.starts_with('/')
            {
                calls.push(call(["hidden_home", name, key, mount.point.trim_end_matches('/')]));
            }
        }
        calls
    }

    fn loses_primary_sudo(self, name: &str) -> bool {
        user(self.applied, name).is_some_and(|old| leaves_administrators(old, user(self.steps, name)))
    }

    /// The socket may stop if the service runs by itself.
    fn stops_sshd(self, unit: &Unit) -> bool {
        let is_service = |unit: &Unit| unit.is_sshd() && unit.name.ends_with(".service");
        let runs_service =
            |step: &Step| matches!(&step.kind, StepKind::Unit(it) if is_service(it) && it.state == UnitState::Running);
        unit.is_sshd() && unit.state != UnitState::Running && (is_service(unit) || !self.steps.iter().any(runs_service))
    }

    fn lost(self, name: &str) -> Vec<GrantKind> {
        let own = self.revoked.iter().filter(|grant| grant.user == name);
        own.map(|grant| grant.kind.clone()).collect()
    }

    fn changed_user(self, name: &str) -> Option<&'a User> {
        user(self.steps, name).filter(|new| user(self.applied, name) != Some(new))
    }

    fn sets_password(self, name: &str) -> bool {
        self.steps.iter().any(|step| {
            matches!(&step.kind, StepKind::Password(password) if password.user == name
                && (password.lock == Lock::Unlocked || password.lock == Lock::AsIs && password.secret != Secret::Keep))
        })
    }

    fn may_install(self, shell: &str) -> bool {
        let name = base_name(shell);
        self.edit.changed_steps().any(|step| match &step.kind {
            StepKind::Packages(packages) => packages.packages.iter().any(|package| package.name.contains(name)),
            StepKind::Command(command) => command.text.contains(name),
            StepKind::File(file) => file.path == shell,
            _ => false,
        })
    }
}

/// The reasons why undoing these items would lock the account out.
pub(super) fn by_removals(removals: &[Removal], steps: &[Step], account: &LoginAccount) -> Vec<&'static str> {
    let name = account.name.as_str();
    let loses = |field| {
        let item = Item::Setting { user: name.to_owned(), field }.to_string();
        removals.iter().any(|removal| removal.item == item)
    };
    let mut reasons = Vec::new();
    let gets_rule = rules(steps, name).iter().any(|rule| is_without_password(rule));
    if loses(AccountField::Password) && account.sudo_needs_password && !gets_rule {
        reasons.push("`sudo` needs the password that is removed");
    }
    if loses(AccountField::Homedir) && keys_of(steps, name).next().is_none() {
        reasons.push("its former home may lack the key; add that to its `ssh_authorized_keys`");
    }
    reasons
}

pub(super) fn call<const N: usize>(words: [&str; N]) -> String {
    words.map(quote).join(" ")
}

/// Whether the account leaves a primary group whose members may use `sudo`.
fn leaves_administrators(old: &User, new: Option<&User>) -> bool {
    let is_administrator = old.primary_group.as_deref().is_some_and(|group| ADMINISTRATORS.contains(&group));
    is_administrator && new.is_none_or(|new| new.primary_group != old.primary_group)
}

fn users(steps: &[Step]) -> BTreeMap<&String, &User> {
    let all = steps.iter().filter_map(|step| if let StepKind::User(user) = &step.kind { Some(user) } else { None });
    all.map(|user| (&user.name, user)).collect()
}

/// Each SSH key with its user.
fn keys(steps: &[Step]) -> BTreeSet<(&String, &String)> {
    let lists = steps.iter().filter_map(|step| match &step.kind {
        StepKind::User(user) => Some((&user.name, &user.ssh_authorized_keys)),
        StepKind::AuthorizedKeys(keys) => Some((&keys.user, &keys.keys)),
        _ => None,
    });
    lists.flat_map(|(user, keys)| keys.iter().map(move |key| (user, key))).collect()
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn is_without_password(rule: &str) -> bool {
    rule.replace(' ', "").ends_with("NOPASSWD:ALL")
}

fn user<'a>(steps: &'a [Step], name: &str) -> Option<&'a User> {
    steps.iter().find_map(|step| match &step.kind {
        StepKind::User(user) if user.name == name => Some(user),
        _ => None,
    })
}

pub(super) fn rules<'a>(steps: &'a [Step], name: &str) -> &'a [String] {
    user(steps, name).map_or(&[], |user| user.sudo.as_slice())
}

#[cfg(test)]
mod tests {
    use muster_cloudinit::Document;
    use muster_cloudinit::edit::Applied;

    use super::*;

    fn edit(old: &str, new: &str) -> NodeEdit {
        let [old, new] = [old, new].map(|text| Document::parse(text).unwrap());
        NodeEdit::between(Applied::Known(&old), &new)
    }

    #[test]
    fn files_of_sshd_and_sudo_may_lock_out_when_they_are_removed() {
        for (path, is_needed) in [("/etc/sudoers.d/ops", true), ("/root/.ssh/authorized_keys", true), ("/etc/x", false)]
        {
            let applied = format!("write_files: [{{path: {path}}}]");
            assert!(!may_lock_out(&edit(&applied, "{}")));
            assert_eq!(may_lock_out(&edit(&applied, "muster: {prune: true}")), is_needed);
            assert_eq!(may_lock_out(&edit("{}", &format!("muster: {{absent: [{path}]}}"))), is_needed);
        }
    }

    #[test]
    fn a_password_that_sudo_needs_is_not_undone() {
        let removals = [Removal {
            item: "password:ops".to_owned(),
            path: None,
            effect: String::new(),
            interrupts_work: false,
            opens_access: true,
        }];
        for (name, sudo_needs_password, reasons) in [("ops", true, 1), ("ops", false, 0), ("anna", true, 0)] {
            let account = LoginAccount { name: name.to_owned(), sudo_needs_password };
            assert_eq!(by_removals(&removals, &[], &account).len(), reasons);
        }
    }

    #[test]
    fn a_primary_group_counts_as_a_right_to_use_sudo() {
        let account = LoginAccount { name: "ops".to_owned(), sudo_needs_password: false };
        for document in ["{}", "users: [ops]", "users: [{name: ops, primary_group: staff}]"] {
            let edit = edit("users: [{name: ops, primary_group: wheel}]", document);
            let lockouts = Lockouts::of(&edit);
            assert!(lockouts.affects_accounts());
            assert_eq!(lockouts.account_calls(&account).concat().trim(), call(["dropped_sudo", "ops", "1"]));
        }
    }
}
