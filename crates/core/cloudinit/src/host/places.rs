//! Says by its path whether a host can do without a file.

/// The files at or below these paths let a host boot, reach its network, and admit its administrator.
const VITAL: [&str; 27] = [
    "/boot",
    "/etc/NetworkManager",
    "/etc/authselect",
    "/etc/cloud",
    "/etc/crypttab",
    "/etc/default/grub",
    "/etc/default/grub.d",
    "/etc/dracut.conf.d",
    "/etc/fstab",
    "/etc/group",
    "/etc/grub.d",
    "/etc/gshadow",
    "/etc/initramfs-tools",
    "/etc/modprobe.d",
    "/etc/modules-load.d",
    "/etc/netplan",
    "/etc/network",
    "/etc/nsswitch.conf",
    "/etc/pam.d",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/ssh/sshd_config",
    "/etc/sssd",
    "/etc/sudoers",
    "/etc/systemd/network",
    "/etc/udev",
];

/// How the names of drop-in folders end.
const DROP_IN_ENDINGS: [&str; 4] = [".d", "-enabled", ".wants", ".requires"];
const OTHER_DROP_IN_FOLDERS: [&str; 7] = [
    "/etc/cron.daily",
    "/etc/cron.hourly",
    "/etc/cron.monthly",
    "/etc/cron.weekly",
    "/etc/systemd/system",
    "/var/spool/cron",
    "/var/spool/cron/crontabs",
];

/// Whether the host may need the file to boot, to reach its network, or to admit its administrator.
pub fn is_vital(path: &str) -> bool {
    VITAL.iter().filter_map(|vital| path.strip_prefix(vital)).any(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether the file lies in a folder of which a program reads whatever is there.
pub fn is_drop_in(path: &str) -> bool {
    let Some((folder, _)) = path.rsplit_once('/') else { return false };
    let is_of_settings = folder.starts_with("/etc/") || folder.starts_with("/usr/local/etc/");
    let has_ending = is_of_settings && DROP_IN_ENDINGS.iter().any(|ending| folder.ends_with(ending));
    // These have the programs that start services, and not their settings.
    let is_of_init = folder.ends_with("/init.d") || folder.starts_with("/etc/rc");
    (has_ending || OTHER_DROP_IN_FOLDERS.contains(&folder)) && !is_of_init && !is_vital(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_no_program_needs_are_drop_ins() {
        for path in [
            "/etc/cron.d/purge",
            "/etc/cron.daily/purge",
            "/var/spool/cron/crontabs/ada",
            "/etc/nginx/sites-enabled/shop",
            "/etc/postgresql/15/main/conf.d/memory.conf",
            "/etc/ssh/sshd_config.d/port.conf",
            "/etc/sudoers.d/ada",
            "/etc/systemd/system/app.service",
            "/etc/systemd/system/app.service.d/limits.conf",
        ] {
            assert!(is_drop_in(path), "{path}");
        }
        for path in [
            "/etc/hosts",
            "/etc/init.d/app",
            "/etc/network/interfaces.d/eth0",
            "/etc/nginx/sites-available/shop",
            "/etc/pam.d/common-auth",
            "/etc/ssh/sshd_config",
            "/srv/data.d/rows",
        ] {
            assert!(!is_drop_in(path), "{path}");
        }
    }
}
