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
