//! Says which paths of a node are its configuration, and what each of them stands for.

use crate::snapshot::Kind;

/// These are read with all below them. `*` stands for any name.
pub const PLACES: [&str; 17] = [
    "/etc",
    "/var/spool/cron",
    "/usr/lib/systemd/system",
    "/usr/local/bin",
    "/usr/local/etc",
    "/usr/local/lib/systemd",
    "/usr/local/sbin",
    "/usr/local/share/ca-certificates",
    "/var/lib/systemd/linger",
    "/var/lib/postgresql/*/*/*.conf",
    "/var/lib/pgsql/data/*.conf",
    "/var/lib/pgsql/*/data/*.conf",
    "/root/.bash_profile",
    "/root/.bashrc",
    "/root/.profile",
    "/root/.ssh/config",
    "/root/.ssh/rc",
];

/// Paths that begin like this identify the machine.
const IDENTITIES: [&str; 6] = [
    "/etc/hostid",
    "/etc/iscsi/initiatorname.iscsi",
    "/etc/machine-id",
    "/etc/nvme/host",
    "/etc/salt/pki",
    "/etc/ssh/ssh_host_",
];

/// Programs make the paths that begin like this from other files, or keep their state in them.
const DERIVED: [&str; 34] = [
    "/etc/.etckeeper",
    "/etc/.git/",
    "/etc/.pwd.lock",
    "/etc/.updated",
    "/etc/adjtime",
    "/etc/aliases.db",
    "/etc/apparmor.d/cache",
    "/etc/apt/apt.conf.d/01autoremove-kernels",
    "/etc/blkid.tab",
    "/etc/console-setup/cached_",
    "/etc/group-",
    "/etc/gshadow-",
    "/etc/ld.so.cache",
    "/etc/lvm/archive",
    "/etc/lvm/backup",
    "/etc/lvm/cache",
    "/etc/lvm/devices",
    "/etc/mailcap",
    "/etc/mtab",
    "/etc/passwd-",
    "/etc/pki/ca-trust/extracted",
    "/etc/selinux/targeted/contexts/files/file_contexts.",
    "/etc/selinux/targeted/policy",
    "/etc/sgml/supercatalog",
    "/etc/shadow-",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/certs/java",
    "/etc/subgid-",
    "/etc/subuid-",
    "/etc/udev/hwdb.bin",
    "/etc/xml/catalog.old",
    "/var/spool/cron/atjobs/.SEQ",
    "/var/spool/cron/atspool",
    "/var/spool/cron/lastrun",
];

/// Below these folders, Muster writes files with its name in front, also between runs.
const OWN_FOLDERS: [&str; 5] =
    ["/etc/exports.d/", "/etc/init.d/", "/etc/needrestart/", "/etc/runlevels/", "/etc/systemd/"];
/// The folder in which Muster keeps the files of a certificate.
const OWN_CERTIFICATE: &str = ".muster";

/// Their lines are compared as accounts, groups and holds.
const TABLES: [&str; 7] = [
    "/etc/group",
    "/etc/gshadow",
    "/etc/passwd",
    "/etc/shadow",
    "/etc/subgid",
    "/etc/subuid",
    crate::packages::VERSION_LOCKS,
];

/// Each installation generates their content.
const GENERATED: [&str; 7] = [
    "/etc/cron.d/popularity-contest",
    "/etc/pki/tls/certs/localhost.crt",
    "/etc/pki/tls/private/localhost.key",
    "/etc/popularity-contest.conf",
    "/etc/ssl/certs/ssl-cert-snakeoil.pem",
    "/etc/ssl/private/ssl-cert-snakeoil.key",
    "/etc/mdadm/mdadm.conf",
];

/// Their lines are in the order in which packages were installed.
const UNORDERED: [&str; 3] = ["/etc/ca-certificates.conf", "/etc/shells", "/etc/xml/catalog"];

const UNIT_FOLDER: &str = "/etc/systemd/system/";

/// What a link says about a unit.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum UnitLink<'a> {
    Wanted {
        unit: &'a str,
        by: &'a str,
    },
    /// A link of System V to a script in `/etc/init.d`.
    Runlevel {
        script: &'a str,
        starts: bool,
    },
}

/// Whether a path, and all below it, says nothing about how the node is configured.
pub fn is_left_out(path: &str) -> bool {
    let has_own_name = |folder: &&str| {
        path.strip_prefix(*folder).is_some_and(|rest| rest.split('/').any(|name| name.starts_with("muster")))
    };
    IDENTITIES.iter().chain(&DERIVED).any(|start| path.starts_with(start))
        || path == "/etc/muster"
        || path.rsplit('/').next() == Some(OWN_CERTIFICATE)
        || OWN_FOLDERS.iter().any(has_own_name)
}

/// Whether a link only follows from other files.
pub(crate) fn is_derived_link(path: &str, target: &str) -> bool {
    path.starts_with("/etc/ssl/certs/")
        || target.starts_with("/usr/share/man/")
        || target.starts_with("/usr/share/postgresql/") && target.contains("/man/")
        || target.split('/').next() == Some(OWN_CERTIFICATE)
}

pub(crate) fn is_table(path: &str) -> bool {
    TABLES.contains(&path)
}

pub(crate) fn is_generated(path: &str) -> bool {
    GENERATED.contains(&path)
}

pub(crate) fn is_unordered(path: &str) -> bool {
    UNORDERED.contains(&path)
}

pub(crate) fn kind_of(path: &str) -> Kind {
    if path.starts_with("/etc/sudoers") {
        Kind::Sudo
    } else if ["/etc/cron", "/etc/anacrontab", "/var/spool/cron"].iter().any(|start| path.starts_with(start)) {
        Kind::Cron
    } else {
        Kind::File
    }
}

pub(crate) fn is_crontab(path: &str) -> bool {
    path == "/etc/crontab" || path.starts_with("/etc/cron.d/") || path.starts_with("/var/spool/cron/")
}

/// Whether systemd keeps the folder for links, and leaves it behind when the last one has gone.
pub(crate) fn is_folder_of_links(path: &str) -> bool {
    path.starts_with(UNIT_FOLDER) && wanting_unit(path).is_some()
}

pub(crate) fn unit_link(path: &str) -> Option<UnitLink<'_>> {
    let (folder, name) = path.rsplit_once('/')?;
    if let Some(by) = folder.strip_prefix(UNIT_FOLDER).and_then(wanting_unit) {
        return Some(UnitLink::Wanted { unit: name, by });
    }

    let level = folder.strip_prefix("/etc/rc.d/rc").or_else(|| folder.strip_prefix("/etc/rc"))?.strip_suffix(".d")?;
    let script = name.strip_prefix(['S', 'K'])?.get(2..).filter(|_| level.len() == 1)?;
    Some(UnitLink::Runlevel { script, starts: name.starts_with('S') })
}

fn wanting_unit(folder: &str) -> Option<&str> {
    folder.strip_suffix(".wants").or_else(|| folder.strip_suffix(".requires"))
}
