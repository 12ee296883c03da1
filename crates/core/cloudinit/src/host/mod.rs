//! Provides the shell functions with which plans, agents and recipes read and change sshd, packages and SELinux. They also have
//! to run on hosts without an agent.

pub mod places;

use muster_types::shell::quote;
use muster_types::{PlaceIdentity, host_facts};

/// Without this, needrestart may restart any service after each run of apt.
pub const NO_RESTARTS: (&str, &str) = ("NEEDRESTART_SUSPEND", "1");

/// For each call of apt or dpkg that changes packages.
pub const APT_ENVIRONMENT: [(&str, &str); 3] =
    [("DEBIAN_FRONTEND", "noninteractive"), ("APT_LISTCHANGES_FRONTEND", "none"), NO_RESTARTS];

/// For each call of `apt-get`, also a simulation. The host's own values would change what it does, and what it prints.
pub const APT_SETTINGS: [&str; 15] = [
    "--option=APT::Get::Purge=false",
    "--option=APT::Get::AutomaticRemove=false",
    "--option=APT::Get::AutoRemove=false",
    "--option=APT::Get::Simulate=false",
    "--option=APT::Get::Download-Only=false",
    "--option=APT::Get::Print-URIs=false",
    "--option=APT::Get::Only-Upgrade=false",
    "--option=APT::Get::Upgrade=true",
    "--option=APT::Get::Fix-Missing=false",
    "--option=APT::Get::Assume-No=false",
    "--option=APT::Get::Trivial-Only=false",
    "--option=APT::Get::force-yes=false",
    "--option=APT::Get::allow-downgrades=false",
    "--option=APT::Get::allow-remove-essential=false",
    "--option=APT::Get::allow-change-held-packages=false",
];

/// The same for dnf and yum.
pub const DNF_SETTINGS: [&str; 4] = [
    "--setopt=clean_requirements_on_remove=False",
    "--setopt=skip_broken=False",
    "--setopt=strict=True",
    "--setopt=debuglevel=2",
];

/// dnf asks nothing, and waits for another installation.
pub const DNF_OPTIONS: [&str; 3] = ["--assumeyes", "--setopt=assumeno=False", "--setopt=exit_on_lock=False"];

/// While the agent holds back the daemons of new packages, this folder has another `systemctl` for their scripts.
pub const DAEMON_HOLD: &str = "/var/lib/muster/apply/daemons";

/// The search path for the scripts of packages, which apt and rpm take. It has no effect without that folder.
pub fn path_with_daemon_hold() -> String {
    format!("{DAEMON_HOLD}:/usr/sbin:/usr/bin:/sbin:/bin")
}

/// apt keeps changed configuration files, and waits for another installation.
pub const APT_OPTIONS: [&str; 5] = [
    "--option=Dpkg::Options::=--force-confold",
    "--option=Dpkg::Options::=--force-confdef",
    "--option=DPkg::Lock::Timeout=600",
    "--assume-yes",
    "--quiet",
];

/// Makes an sshd that systemd has started read its settings.
pub const RELOAD_SSHD_UNIT: &str = "! $has_systemd || sshd_apply reload";

/// The text of the step that does that. No byte may change, since the hash of the step depends on it.
pub const SSHD_RELOAD_STEP: &str = "[ -d /run/systemd/system ] || exit 0\nfor unit in ssh sshd; do\n  \
                          systemctl cat $unit >/dev/null 2>&1 || continue\n  \
                          if systemctl --quiet is-active $unit; then exec systemctl reload $unit; fi\n  \
                          exec systemctl try-restart $unit\ndone";

/// The functions that examine places of data. They need none of the others.
pub const DATA_FUNCTIONS: &str = include_str!("data.sh");

/// The arguments that those functions take for one place.
pub fn data_place(path: &str, recorded: Option<&PlaceIdentity>, needs_folder: bool) -> String {
    let PlaceIdentity { mount, uuid, has_folder } = recorded.filter(|it| !it.is_unused()).cloned().unwrap_or_default();
    format!("{} {} {} {}", quote(path), quote(&mount), quote(&uuid), needs_folder && has_folder)
}

const FUNCTIONS: [&str; 3] = [include_str!("sshd.sh"), include_str!("packages.sh"), include_str!("system.sh")];

/// Puts the facts about the host and the functions before these commands.
pub fn script(commands: &str) -> String {
    let facts = host_facts::shell_variables();
    let environment = APT_ENVIRONMENT.map(|(name, value)| format!("{name}={value}")).join(" ");
    let variables = [
        ("apt_environment", environment),
        ("apt_settings", APT_SETTINGS.join(" ")),
        ("apt_options", APT_OPTIONS.join(" ")),
        ("dnf_settings", DNF_SETTINGS.join(" ")),
        ("dnf_options", DNF_OPTIONS.join(" ")),
    ];
    let variables = variables.map(|(name, value)| format!("{name}='{value}'\n")).concat();
    format!("{facts}{variables}\n{}{commands}", FUNCTIONS.join("\n"))
}
