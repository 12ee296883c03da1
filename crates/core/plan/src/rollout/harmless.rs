//! Tells the files that cannot affect a log-in from those that can.

/// Homes, programs, libraries, and what the kernel and the boot read.
const FOLDERS: [&str; 21] = [
    "home", "root", "Users", "users", "export", "nfs", "bin", "sbin", "usr", "opt", "snap", "nix", "lib", "lib32",
    "lib64", "libx32", "boot", "dev", "proc", "sys", "run",
];

/// Such folders have homes or programs wherever they are.
const INNER_FOLDERS: [&str; 5] = ["home", "homes", "bin", "sbin", "libexec"];

/// The beginnings of names in `/etc`, by subject.
const SETTINGS: [&[&str]; 10] = [
    // sshd, with its algorithms and certificates
    &["ssh", "dropbear", "crypto-policies", "ssl", "pki", "fail2ban"],
    // PAM, and the modules of the kernel that restrict programs
    &["pam", "security", "securetty", "login", "nologin", "authselect", "krb5", "update-motd", "selinux", "apparmor"],
    // NSS
    &["nss", "passwd", "shadow", "group", "gshadow", "sssd", "ldap", "openldap", "nslcd", "nscd", "userdb", "samba"],
    // directories
    &["yp", "ipa"],
    // sudo
    &["sudo", "doas"],
    // shells
    &["shells", "profile", "environment", "bash", "zsh", "zlog", "zprofile", "csh", "ksh", "fish", "skel"],
    // the network
    &["host", "resolv", "gai.conf", "net", "Net", "dhc", "iproute2", "wireguard", "services", "protocols", "sysctl"],
    // tunnels, radio and routing
    &["openvpn", "ipsec", "strongswan", "swanctl", "wpa_supplicant", "frr", "bird"],
    // firewalls
    &["nftables", "iptables", "ip6tables", "ufw", "firewalld"],
    // programs and libraries, and what starts or mounts them
    &[
        "ld.so",
        "ld-musl",
        "alternatives",
        "systemd",
        "init",
        "rc",
        "cron",
        "default",
        "sysconfig",
        "conf.d",
        "udev",
        "modprobe",
        "fstab",
        "auto",
        "fapolicyd",
        "tmpfiles",
    ],
];

/// The beginnings of names in `/var/lib`: databases of accounts, and the state of Muster.
const STATE: [&str; 4] = ["extrausers", "sss", "samba", "muster"];

/// Whether a file at this absolute path is outside homes, programs, libraries, and the settings of sshd, PAM, NSS, sudo,
/// shells and the network.
pub fn is_harmless_path(path: &str) -> bool {
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    // Hidden names are those of homes in unusual places, and `..` may lead anywhere.
    let is_suspect = |name: &&str| name.starts_with('.') || INNER_FOLDERS.contains(name);
    let is_library = |name: &str| name.split('.').skip(1).any(|ending| ending == "so");
    match names[..] {
        _ if names.iter().any(is_suspect) => false,
        [.., file] if is_library(file) || file.starts_with("authorized_") => false,
        ["etc", name, ..] => !SETTINGS.iter().copied().flatten().any(|start| name.starts_with(start)),
        ["var", "lib", name, ..] => !STATE.iter().any(|start| name.starts_with(start)),
        ["var", "run" | "empty" | "db" | "yp", ..] | ["var", "spool", "cron", ..] | [] => false,
        [top, ..] => !FOLDERS.contains(&top),
    }
}
