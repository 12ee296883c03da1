//! Builds the scripts that compare accounts, keys, mounts, packages and names with a host that has no agent. Pure.

use muster_cloudinit::{Absent, Grant, GrantKind, Lock, Mount, Password, Secret, Step, StepKind, User};
use muster_types::shell::quote;

const FUNCTIONS: &str = include_str!("system_diff.sh");

/// A script that prints a line for each difference: a path, a tab, and a text.
pub(super) fn script(calls: &[String], is_existing_host: bool) -> String {
    muster_cloudinit::host::script(&format!("existing={is_existing_host}\n{FUNCTIONS}{}\nexit 0", calls.join("\n")))
}

/// A script that prints only the texts of the differences that an agent would refuse.
pub(super) fn refusal_script(calls: &[String]) -> String {
    format!("only_refused=true\n{}", script(calls, true))
}

/// Whether the last configuration did not have this step.
pub(super) fn is_new(step: &Step, applied: &[Step]) -> bool {
    !applied.iter().any(|old| old.kind == step.kind)
}

/// The calls for one step. They contain no passwords of accounts. `is_checked`: whether the agent decides
/// about a mount point that is in use.
pub(super) fn calls(step: &Step, applied: &[Step], is_checked: bool) -> Vec<String> {
    match &step.kind {
        StepKind::User(user) => of_user(user),
        StepKind::Group(group) => {
            let members = group.members.iter().map(|member| call(["member", member, &group.name]));
            [call(["new_group", &group.name])].into_iter().chain(members).collect()
        }
        StepKind::Password(password) if is_new(step, applied) && !password.set_later => vec![of_password(password)],
        StepKind::AuthorizedKeys(keys) => vec![call(["keys", &keys.user, &keys.keys.join("\n")])],
        StepKind::Mount(mount) => vec![of_mount(mount, applied.iter().find(|old| old.id == step.id), is_checked)],
        StepKind::Absent(Absent(path)) => vec![call(["absent", path])],
        StepKind::Timezone(zone) => vec![call(["time_zone", &zone.0])],
        StepKind::Hostname(hostname) => vec![call(["host_name", &hostname.name])],
        StepKind::EtcHosts(hosts) => {
            let mut words = vec!["127.0.1.1", &hosts.fqdn, &hosts.hostname];
            words.dedup();
            vec![call(["hosts_entry", &words.join(" ")])]
        }
        StepKind::Packages(packages) => {
            let packages = packages.packages.iter();
            packages
                .map(|package| call(["package", &package.name, package.version.as_deref().unwrap_or("*")]))
                .collect()
        }
        StepKind::Upgrade(_) if is_new(step, applied) => {
            vec![call(["of_packages", "all packages are upgraded"])]
        }
        StepKind::Folder(folder) => vec![of_attributes(&folder.0, "new folder")],
        StepKind::Attributes(attributes) => vec![of_attributes(attributes, "is missing")],
        StepKind::Link(link) => vec![call(["symbolic_link", &link.path, &link.target])],
        _ => Vec::new(),
    }
}

pub(super) fn call<const N: usize>(words: [&str; N]) -> String {
    words.map(quote).join(" ")
}

pub(super) fn of_revoked(Grant { user, kind }: &Grant) -> String {
    match kind {
        GrantKind::Keys => call(["keys", user, ""]),
        GrantKind::Sudo => call(["sudo_rules", &sudo_file(user), ""]),
        GrantKind::Password => call(["revoked_password", user]),
        GrantKind::Account => call(["printf", "/etc/shadow\\t%s: the account expires\\n", user]),
        GrantKind::Group(group) => call(["revoked_member", user, group]),
    }
}

pub(super) fn sudo_file(user: &str) -> String {
    format!("/etc/sudoers.d/90-muster-{}", user.replace('.', "_2e"))
}

fn of_attributes(step: &muster_cloudinit::Attributes, if_missing: &str) -> String {
    let mode = step.mode.map(|mode| format!("{mode:04o}")).unwrap_or_default();
    call([
        "path_attributes",
        &step.path,
        if_missing,
        &mode,
        &step.owner.as_ref().map(ToString::to_string).unwrap_or_default(),
    ])
}

fn of_user(user: &User) -> Vec<String> {
    let name = user.name.as_str();
    let settings = [
        ("passwd", "3", "id", user.uid.map(|uid| uid.to_string())),
        ("passwd", "4", "primary group", user.primary_group.clone()),
        ("passwd", "5", "comment", user.gecos.clone()),
        ("passwd", "6", "home", user.home.clone()),
        ("passwd", "7", "shell", user.shell.clone()),
        ("shadow", "7", "inactivity period", user.inactive_days.map(|days| days.to_string())),
        ("shadow", "8", "day of expiry", user.expires_day.map(|day| day.to_string())),
    ];
    let rules: Vec<String> = user.sudo.iter().map(|rule| format!("{name} {rule}")).collect();
    let mut calls = vec![
        call(["new_user", name]),
        call(["keys", name, &user.ssh_authorized_keys.join("\n")]),
        call(["sudo_rules", &sudo_file(name), &rules.join("\n")]),
    ];
    let settings = settings.into_iter();
    calls.extend(
        settings.filter_map(|(file, field, what, value)| Some(call(["setting", name, file, field, what, &value?]))),
    );
    calls.extend(user.groups.iter().chain(&user.primary_group).map(|group| call(["new_group", group])));
    calls.extend(user.groups.iter().map(|group| call(["member", name, group])));
    calls
}

fn of_password(password: &Password) -> String {
    let sets = match password.secret {
        Secret::Keep => "never",
        _ if password.only_first => "first",
        _ => "always",
    };
    let lock = match password.lock {
        Lock::Locked => "lock",
        Lock::LockedIfNew => "default",
        Lock::Unlocked => "unlock",
        Lock::AsIs => "keep",
    };
    call(["password", &password.user, sets, lock])
}

fn of_mount(mount: &Mount, old: Option<&Step>, is_checked: bool) -> String {
    let is_plain = mount.has_default_options()
        && old.is_none_or(|old| matches!(&old.kind, StepKind::Mount(old) if old.has_default_options()));
    let Mount { device, point, filesystem, options, dump, pass } = mount;
    let line = [device, point, filesystem, options, dump, pass].map(|field| field.replace(' ', r"\040")).join(" ");
    let target = if filesystem == "swap" { device } else { point };
    call([
        "mount_entry",
        target.trim_end_matches('/'),
        device,
        line.trim_end(),
        &(is_checked || old.is_some()).to_string(),
        &is_plain.to_string(),
    ])
}
