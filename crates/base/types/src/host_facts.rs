//! Derives the facts about a host from a few of its files. An agent reads them directly; for a host without one, the owner
//! runs [`script`] and parses its output. No other program runs, so no fact depends on wording.

use std::collections::BTreeMap;

const RELEASES: [&str; 2] = ["/etc/os-release", "/usr/lib/os-release"];
const HOST_NAME: &str = "/proc/sys/kernel/hostname";
const MOUNTS: &str = "/proc/self/mounts";
const SELINUX: &str = "/sys/fs/selinux/enforce";
const UFW: &str = "/etc/ufw/ufw.conf";
/// As for `sd_booted`, systemd is PID 1 if this folder exists.
const SYSTEMD: &str = "/run/systemd/system";
/// systemd keeps a link with this prefix for each unit that it has started and not stopped.
const STARTED: &str = "/run/systemd/units/invocation:";
const PROGRAM_FOLDERS: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
pub const UNIT_FOLDERS: [&str; 4] =
    ["/etc/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];
const SSHD_UNITS: [&str; 4] = ["ssh.service", "ssh.socket", "sshd.service", "sshd.socket"];
const FIREWALL_UNITS: [(&str, Firewall); 2] =
    [("firewalld.service", Firewall::Firewalld), ("nftables.service", Firewall::Nftables)];
/// In the order of precedence: Debian's machines can have the others as ordinary programs.
const PACKAGE_MANAGERS: [PackageManager; 4] =
    [PackageManager::Apt, PackageManager::Dnf, PackageManager::Yum, PackageManager::Rpm];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PackageManager {
    Apt,
    Dnf,
    Yum,
    /// The host can list its packages, but not install any by name.
    Rpm,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firewall {
    Ufw,
    Firewalld,
    Nftables,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selinux {
    Disabled,
    Permissive,
    Enforcing,
}

impl PackageManager {
    pub fn program(self) -> &'static str {
        match self {
            Self::Apt => "apt-get",
            Self::Dnf => "dnf",
            Self::Yum => "yum",
            Self::Rpm => "rpm",
        }
    }
}

/// Implementations provide the first two methods, and get the facts.
pub trait HostFacts {
    /// Whether anything is at this absolute path, even a link that leads nowhere.
    fn has_path(&self, path: &str) -> bool;

    fn text_of(&self, path: &str) -> Option<String>;

    /// A value of os-release, such as that of `PRETTY_NAME`.
    fn release(&self, key: &str) -> Option<String> {
        variable(&RELEASES.iter().find_map(|path| self.text_of(path))?, key)
    }

    /// `ID` and `VERSION_ID` of os-release, as in `debian 12`. Empty if unknown.
    fn system(&self) -> String {
        ["ID", "VERSION_ID"].iter().filter_map(|key| self.release(key)).collect::<Vec<_>>().join(" ")
    }

    /// `debian`, `redhat`, or else the system's own id.
    fn family(&self) -> Option<String> {
        let id = self.release("ID")?;
        let related = self.release("ID_LIKE").unwrap_or_default();
        let family = related.split_whitespace().chain([id.as_str()]).find_map(|id| match id {
            "debian" | "ubuntu" => Some("debian"),
            "rhel" | "fedora" => Some("redhat"),
            _ => None,
        });
        Some(family.map_or(id, str::to_owned))
    }

    fn host_name(&self) -> Option<String> {
        Some(self.text_of(HOST_NAME)?.trim().to_owned())
    }

    fn has_systemd(&self) -> bool {
        self.has_path(SYSTEMD)
    }

    fn package_manager(&self) -> Option<PackageManager> {
        PACKAGE_MANAGERS.into_iter().find(|manager| program_paths(manager.program()).any(|path| self.has_path(&path)))
    }

    fn has_sudo(&self) -> bool {
        program_paths("sudo").any(|path| self.has_path(&path))
    }

    /// The units of the SSH server that are installed, with their aliases.
    fn sshd_units(&self) -> Vec<&'static str> {
        SSHD_UNITS.into_iter().filter(|unit| unit_paths(unit).any(|path| self.has_path(&path))).collect()
    }

    /// The firewall services that are switched on. The unit of ufw also runs when that is off.
    fn firewalls(&self) -> Vec<Firewall> {
        let has_ufw = self.text_of(UFW).and_then(|text| variable(&text, "ENABLED")).is_some_and(|value| value == "yes");
        let started = FIREWALL_UNITS.into_iter().filter(|(unit, _)| self.has_path(&format!("{STARTED}{unit}")));
        has_ufw.then_some(Firewall::Ufw).into_iter().chain(started.map(|(_, firewall)| firewall)).collect()
    }

    fn selinux(&self) -> Selinux {
        match self.text_of(SELINUX).as_deref().map(str::trim) {
            None => Selinux::Disabled,
            Some("0") => Selinux::Permissive,
            Some(_) => Selinux::Enforcing,
        }
    }

    /// The type of the file system at each mount point.
    fn file_systems(&self) -> BTreeMap<String, String> {
        let mount = |line: &str| {
            let mut fields = line.split(' ').skip(1);
            Some((fields.next()?.replace(r"\040", " "), fields.next()?.to_owned()))
        };
        self.text_of(MOUNTS).unwrap_or_default().lines().filter_map(mount).collect()
    }
}

/// What [`script`] has found on a host.
#[derive(Debug, Default)]
pub struct Examined(BTreeMap<String, String>);

impl Examined {
    /// Ignores the lines of other commands, and those that a login prints.
    pub fn parse(output: &str) -> Self {
        let mut files: BTreeMap<String, String> = BTreeMap::new();
        for (path, line) in output.lines().filter_map(|line| line.strip_prefix("fact ")?.split_once('|')) {
            files.entry(path.to_owned()).or_default().extend([line, "\n"]);
        }
        Self(files)
    }
}

impl HostFacts for Examined {
    fn has_path(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    fn text_of(&self, path: &str) -> Option<String> {
        self.0.get(path).cloned()
    }
}

/// Shell commands that print all that the facts depend on. They change nothing.
pub fn script() -> String {
    let texts = [&RELEASES[..], &[HOST_NAME, MOUNTS, SELINUX, UFW]].concat().join(" ");
    let mut paths = vec![SYSTEMD.to_owned()];
    paths.extend(PACKAGE_MANAGERS.map(PackageManager::program).into_iter().chain(["sudo"]).flat_map(program_paths));
    paths.extend(SSHD_UNITS.into_iter().flat_map(unit_paths));
    paths.extend(FIREWALL_UNITS.map(|(unit, _)| format!("{STARTED}{unit}")));
    let paths = paths.join(" ");
    format!(
        r#"for path in {texts}; do if [ -r $path ]; then sed "s,^,fact $path|," $path; echo; fi; done
for path in {paths}; do if [ -e $path ] || [ -L $path ]; then echo "fact $path|"; fi; done"#
    )
}

/// The beginning of a script that decides on the host. It sets `package_manager` to the name of that program, if there
/// is one, `host_firewall` to `firewalld` or `ufw` if that is on, and `has_systemd` and `has_selinux` to `true` or `false`.
pub fn shell_variables() -> String {
    let paths: Vec<String> =
        PACKAGE_MANAGERS.map(PackageManager::program).into_iter().flat_map(program_paths).collect();
    let paths = paths.join(" ");
    format!(
        "package_manager=
for path in {paths}; do if [ -e $path ]; then package_manager=${{path##*/}}; break; fi; done
if [ -d {SYSTEMD} ]; then has_systemd=true; else has_systemd=false; fi
if [ -e {SELINUX} ]; then has_selinux=true; else has_selinux=false; fi
host_firewall=
if [ -e {UFW} ] && grep -qx ENABLED=yes {UFW}; then host_firewall=ufw; fi
if [ -L {STARTED}firewalld.service ]; then host_firewall=firewalld; fi
"
    )
}

fn program_paths(name: &str) -> impl Iterator<Item = String> {
    PROGRAM_FOLDERS.into_iter().map(move |folder| format!("{folder}/{name}"))
}

fn unit_paths(name: &str) -> impl Iterator<Item = String> {
    UNIT_FOLDERS.into_iter().map(move |folder| format!("{folder}/{name}"))
}

fn variable(text: &str, key: &str) -> Option<String> {
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))?;
    Some(value.trim().trim_matches(['"', '\'']).to_owned()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_follow_from_files() {
        let rocky = Examined::parse(
            "Welcome\nfact /etc/os-release|ID='rocky'\r\nfact /etc/os-release|ID_LIKE=\"rhel centos\"\n\
             fact /etc/os-release|VERSION_ID=9.4\nfact /bin/yum|\nfact /bin/dnf|\nfact /sys/fs/selinux/enforce|1\n\
             fact /etc/ufw/ufw.conf|ENABLED=no\nfact /run/systemd/units/invocation:firewalld.service|\n",
        );
        assert_eq!(rocky.system(), "rocky 9.4");
        assert_eq!(rocky.family().unwrap(), "redhat");
        assert_eq!(rocky.package_manager(), Some(PackageManager::Dnf));
        assert_eq!(rocky.selinux(), Selinux::Enforcing);
        assert_eq!(rocky.firewalls(), [Firewall::Firewalld]);

        assert_eq!(Examined::parse("fact /usr/lib/os-release|ID=arch").system(), "arch");
        assert_eq!(Examined::parse("nonsense").system(), "");
    }
}
