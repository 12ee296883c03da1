//! Recognises the files that give or end access by their paths.

#[derive(Clone, Copy)]
pub(super) enum Format {
    Sudo,
    Keys,
    /// A file that sshd may read for `AuthorizedKeysFile` or `TrustedUserCAKeys`.
    PossibleKeys,
    RevokedKeys,
    Logins,
    Exports,
}

/// The files of accounts.
const DATABASES: [&str; 4] = ["/etc/group", "/etc/gshadow", "/etc/passwd", "/etc/shadow"];
/// Parts of the names of files that plans examine for lockouts and for returning access.
const EXAMINED_NAMES: [&str; 6] = ["authorized", "htpasswd", "logins", "pg_hba", "ssh", "sudoers"];

/// How the folders below `/etc` begin whose files Muster examines, or puts into force.
const SYSTEM_SETTINGS: [&str; 24] = [
    "apt/",
    "ca-certificates/",
    "cloud/",
    "default/",
    "dnf/",
    "dpkg/",
    "environment",
    "exports",
    "firewalld/",
    "iptables/",
    "modprobe",
    "muster/",
    "nftables",
    "pam.d/",
    "pki/",
    "profile.d/",
    "security/",
    "skel/",
    "ssh/",
    "ssl/",
    "sysctl.d/",
    "systemd/",
    "ufw/",
    "yum",
];

/// Whether the file at this absolute path may give or end access. Revocations need all its text, whatever its size.
pub fn gives_access(path: &str) -> bool {
    format_of(path).is_some() || DATABASES.contains(&path)
}

/// Whether Muster needs the text of the file at this absolute path: for access, lockouts, units, exports or removals.
pub fn is_read_by_muster(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_setting = |rest: &str| !rest.contains('/') || SYSTEM_SETTINGS.iter().any(|start| rest.starts_with(start));
    path.strip_prefix("/etc/").is_some_and(is_setting)
        || gives_access(path)
        || path.contains("/.ssh/")
        || EXAMINED_NAMES.iter().any(|part| name.contains(part))
}

/// Whether a package may own the file at this absolute path, or sshd may include it.
pub fn may_be_configuration(path: &str) -> bool {
    path.starts_with("/etc/") || path.contains("/ssh/")
}

/// Whether the only purpose of this file is to give access.
pub(crate) fn lists_rights(path: &str) -> bool {
    matches!(format_of(path), Some(Format::Sudo | Format::Keys | Format::Logins | Format::Exports))
}

pub(super) fn format_of(path: &str) -> Option<Format> {
    let is_of_sshd = path.starts_with("/etc/ssh/") && !path.contains("known_hosts") && !path.contains("ssh_host_");
    if path.starts_with("/etc/sudoers") {
        Some(Format::Sudo)
    } else if path.contains("authorized_keys") {
        Some(Format::Keys)
    } else if is_of_sshd {
        Some(if path.contains("revoked") { Format::RevokedKeys } else { Format::PossibleKeys })
    } else if path.ends_with("htpasswd") {
        Some(Format::Logins)
    } else {
        path.starts_with("/etc/exports").then_some(Format::Exports)
    }
}
