//! Lists the lasting effects of steps. What one document has and the next one lacks has left the configuration.
//!
//! Nodes store these types, so later versions must be able to read them.

use std::collections::BTreeSet;
use std::fmt;

use muster_types::Redacted;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::step::{FileStep, Lock, Owner, Password, Secret, Step, StepKind, User};

/// A recipe starts each of its systemd units with a script of the unit's name in this folder.
const UNIT_SCRIPTS: &str = "/etc/muster/units/";
/// A script in this folder runs when it leaves the document.
const REMOVAL_SCRIPTS: &str = "/etc/muster/on-remove/";
/// The group that stores a volume has the file `NAME.exports` with this prefix, even without clients.
const VOLUME_EXPORTS: &str = "/etc/exports.d/muster-";
const UNIT_FILES: &str = "/etc/systemd/system/";
/// The paths of files that restrict access begin with one of these.
const RESTRICTIONS: [&str; 11] = [
    "/etc/firewalld/",
    "/etc/hosts.deny",
    "/etc/iptables/",
    "/etc/muster/baseline/firewall.nft",
    "/etc/muster/baseline/sshd.conf",
    "/etc/muster/proxy/backend.nft",
    "/etc/nftables",
    "/etc/pam.d/",
    "/etc/security/",
    "/etc/ssh/sshd_config",
    "/etc/ufw/",
];

/// A thing on a node. It stays the same item after an edit, unless its step cannot apply that edit completely.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Item {
    File(String),
    Addition {
        path: String,
        sha256: String,
    },
    Mode(String),
    Owner {
        path: String,
        user: Option<String>,
        group: Option<String>,
    },
    /// The file was declared absent.
    Absence(String),
    /// The restrictions that somebody has added to the mount at this point.
    MountFlags(String),
    /// The mount point, or the device of swap.
    Mount(String),
    Unit(String),
    User(String),
    Group(String),
    Home(String),
    Setting {
        user: String,
        field: AccountField,
    },
    /// The settings that take effect, or full effect, only when an account is created.
    Creation {
        user: String,
        uid: Option<u32>,
        others: String,
    },
    /// A password that is set only if the account has none.
    FirstPassword {
        user: String,
        sha256: String,
    },
    /// The file `authorized_keys` of this user.
    KeysFile(String),
    Package(String),
    Hostname {
        has_file: bool,
    },
    Timezone,
    HostsEntry,
    /// The hash of an item of `runcmd` or `bootcmd`.
    Command(String),
    /// The id of a reload step, or `on_remove[NAME]` for that script of a recipe.
    Reload(String),
    /// A TCP port that answers without a login.
    Port(u16),
    Volume(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccountField {
    PrimaryGroup,
    Gecos,
    Homedir,
    Shell,
    Inactive,
    Expiredate,
    Password,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    pub item: Item,
    /// The id of the step that had it.
    pub step: String,
    /// The value of a setting, or the `undo` of a command.
    pub value: Option<Redacted<String>>,
}

impl Effect {
    pub fn has_undo(&self) -> bool {
        self.item.is_command() && self.value.is_some()
    }
}

impl Item {
    /// The file that it is, or is a part of.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::File(path)
            | Self::Addition { path, .. }
            | Self::Mode(path)
            | Self::Owner { path, .. }
            | Self::Absence(path) => Some(path),
            _ => None,
        }
    }

    /// Access ends whether or not a document asks for removals.
    pub fn gives_access(&self) -> bool {
        matches!(self, Self::Setting { field: AccountField::PrimaryGroup, .. })
    }

    /// Whether undoing it runs a script.
    pub fn is_command(&self) -> bool {
        matches!(self, Self::Command(_) | Self::Reload(_))
    }

    pub fn removal_interrupts_work(&self) -> bool {
        matches!(self, Self::Unit(_) | Self::Mount(_))
            || self.is_command()
            || matches!(self, Self::Setting { field: AccountField::Homedir, .. })
            || self.is_list_of_rights()
    }

    /// Whether it is, or is a part of, a file of sudo rules, SSH keys or NFS exports.
    pub fn is_list_of_rights(&self) -> bool {
        matches!(self, Self::File(path) | Self::Addition { path, .. }
            if path.starts_with("/etc/sudoers") || path.starts_with("/etc/exports") || path.contains("authorized_keys"))
    }

    /// Whether it may be a restriction.
    pub fn removal_opens_access(&self) -> bool {
        match self {
            // A file that returns may have been deleted because it gave access.
            Self::Mode(_) | Self::MountFlags(_) | Self::Absence(_) => true,
            Self::Setting { field, .. } => {
                !matches!(field, AccountField::PrimaryGroup | AccountField::Gecos | AccountField::Homedir)
            }
            _ => self.path().is_some_and(|path| RESTRICTIONS.iter().any(|start| path.starts_with(start))),
        }
    }

    /// Whether it has left, given the items of the next document. The settings of a file go with the file. Those of an
    /// account stay with the account: an expired one must not work again.
    pub fn has_left(&self, wanted: &BTreeSet<Self>) -> bool {
        if wanted.contains(self) {
            return false;
        }
        match self {
            Self::Mode(path) | Self::Owner { path, .. } => {
                wanted.iter().any(|item| matches!(item, Self::Owner { path: other, .. } if other == path))
            }
            Self::MountFlags(point) => wanted.contains(&Self::Mount(point.clone())),
            Self::Creation { user, .. } | Self::FirstPassword { user, .. } => {
                wanted.contains(&Self::User(user.clone()))
            }
            Self::Setting { user, .. } => self.gives_access() || wanted.contains(&Self::User(user.clone())),
            _ => true,
        }
    }
}

/// One word, by which commands name the item.
impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "file:{path}"),
            Self::Addition { path, sha256 } => write!(f, "lines:{path}:{sha256:.8}"),
            Self::Mode(path) => write!(f, "mode:{path}"),
            Self::Owner { path, .. } => write!(f, "owner:{path}"),
            Self::Absence(path) => write!(f, "absence:{path}"),
            Self::MountFlags(point) => write!(f, "mount_flags:{point}"),
            Self::Creation { user, .. } => write!(f, "creation:{user}"),
            Self::FirstPassword { user, .. } => write!(f, "password:{user}"),
            Self::KeysFile(user) => write!(f, "keys_file:{user}"),
            Self::Hostname { .. } => f.write_str("hostname"),
            Self::Mount(target) => write!(f, "mount:{target}"),
            Self::Unit(name) => write!(f, "unit:{name}"),
            Self::User(name) => write!(f, "user:{name}"),
            Self::Group(name) => write!(f, "group:{name}"),
            Self::Home(path) => write!(f, "home:{path}"),
            Self::Setting { user, field } => {
                field.serialize(&mut *f)?;
                write!(f, ":{user}")
            }
            Self::Package(name) => write!(f, "package:{name}"),
            Self::Timezone => f.write_str("timezone"),
            Self::HostsEntry => f.write_str("manage_etc_hosts"),
            Self::Command(hash) => write!(f, "command:{hash:.8}"),
            Self::Reload(id) => f.write_str(&id.replace('[', ":").replace(']', "")),
            Self::Volume(name) => write!(f, "volume:{name}"),
            Self::Port(port) => write!(f, "port:{port}"),
        }
    }
}

impl FileStep {
    /// The systemd unit that this file defines or starts.
    pub fn unit(&self) -> Option<String> {
        let started = self.path.strip_prefix(UNIT_SCRIPTS).map(|name| format!("{name}.service"));
        let name = started.or_else(|| self.path.strip_prefix(UNIT_FILES).map(str::to_owned))?;
        let runs = matches!(name.rsplit('.').next(), Some("service" | "socket" | "timer" | "path"));
        (runs && !self.append && !name.contains('/') && !name.contains("@.")).then_some(name)
    }

    /// The volume whose exports it lists.
    pub fn volume(&self) -> Option<&str> {
        self.path.strip_prefix(VOLUME_EXPORTS)?.strip_suffix(".exports")
    }

    /// Whether it is the script with which a recipe starts a unit.
    pub fn starts_unit(&self) -> bool {
        self.path.starts_with(UNIT_SCRIPTS)
    }
}

impl Step {
    /// Keys, sudo rules and memberships are not among them; see [`crate::grants`].
    pub fn effects(&self) -> Vec<Effect> {
        let items = match &self.kind {
            StepKind::File(file) => of_file(file),
            StepKind::Mount(mount) if mount.filesystem == "swap" => vec![(Item::Mount(mount.device.clone()), None)],
            StepKind::Mount(mount) => vec![(Item::Mount(format!("/{}", mount.point.trim_matches('/'))), None)],
            StepKind::Absent(path) => vec![(Item::Absence(path.clone()), None)],
            StepKind::AuthorizedKeys(keys) => vec![(Item::KeysFile(keys.user.clone()), None)],
            StepKind::Hostname(host) => vec![(Item::Hostname { has_file: host.create_file }, Some(host.name.clone()))],
            StepKind::Password(Password { user, secret: Secret::Hashed(hash), only_first: true, .. }) => {
                let sha256 = hex::encode(Sha256::digest(hash.expose()));
                vec![(Item::FirstPassword { user: user.clone(), sha256 }, None)]
            }
            StepKind::EtcHosts(_) => vec![(Item::HostsEntry, None)],
            StepKind::Timezone(_) => vec![(Item::Timezone, None), (Item::File("/etc/timezone".to_owned()), None)],
            StepKind::Group(group) => vec![(Item::Group(group.name.clone()), None)],
            StepKind::User(user) => of_user(user),
            StepKind::Password(password) if password.secret != Secret::Keep || password.lock == Lock::Locked => {
                vec![(Item::Setting { user: password.user.clone(), field: AccountField::Password }, None)]
            }
            StepKind::Packages(list) => {
                list.packages.iter().map(|package| (Item::Package(package.name.clone()), None)).collect()
            }
            StepKind::Command(_) => vec![(Item::Command(self.hash.to_string()), self.undo.clone())],
            StepKind::Reload(_) => vec![(Item::Reload(self.id.to_string()), self.undo.clone())],
            _ => Vec::new(),
        };
        let effect = |(item, value): (Item, Option<String>)| Effect {
            item,
            step: self.id.to_string(),
            value: value.map(Redacted::new),
        };
        items.into_iter().map(effect).collect()
    }
}

/// Everything that these steps want on a node.
pub fn items(steps: &[Step]) -> BTreeSet<Item> {
    steps.iter().flat_map(Step::effects).map(|effect| effect.item).collect()
}

fn of_file(file: &FileStep) -> Vec<(Item, Option<String>)> {
    let path = file.path.clone();
    let content = if file.append {
        Item::Addition { path: path.clone(), sha256: hex::encode(Sha256::digest(&file.content)) }
    } else {
        Item::File(path.clone())
    };
    let mut items = vec![content];
    items.extend(file.mode.map(|_| Item::Mode(path.clone())));
    let Owner { user, group } = file.owner.clone().unwrap_or(Owner { user: None, group: None });
    items.push(Item::Owner { path: path.clone(), user, group });
    items.extend(file.unit().map(Item::Unit));
    items.extend(file.volume().map(|name| Item::Volume(name.to_owned())));

    let script = path.strip_prefix(REMOVAL_SCRIPTS).map(|name| {
        (Item::Reload(format!("on_remove[{name}]")), Some(String::from_utf8_lossy(&file.content).into_owned()))
    });
    items.into_iter().map(|item| (item, None)).chain(script).collect()
}

fn of_user(user: &User) -> Vec<(Item, Option<String>)> {
    let home = user.home.clone().unwrap_or_else(|| format!("/home/{}", user.name));
    let mut items = vec![(Item::User(user.name.clone()), None)];
    items.extend(user.create_home.then(|| (Item::Home(home), Some(user.name.clone()))));
    items.extend(user.groups.iter().chain(&user.primary_group).map(|group| (Item::Group(group.clone()), None)));
    items.extend((!user.ssh_authorized_keys.is_empty()).then(|| (Item::KeysFile(user.name.clone()), None)));

    let [shell, group] = [&user.default_shell, &user.primary_group].map(|value| value.as_deref().unwrap_or_default());
    let gid = user.group_ids.get(&user.name).filter(|gid| Some(**gid) != user.uid).map(|gid| format!(" {gid}"));
    let gid = gid.unwrap_or_default();
    let others = format!("{} {} {shell} {group}{gid}", user.system, user.user_group);
    items.push((Item::Creation { user: user.name.clone(), uid: user.uid, others }, None));

    let settings = [
        (AccountField::PrimaryGroup, user.primary_group.clone()),
        (AccountField::Gecos, user.gecos.clone()),
        (AccountField::Homedir, user.home.clone()),
        (AccountField::Shell, user.shell.clone()),
        (AccountField::Inactive, user.inactive_days.map(|days| days.to_string())),
        (AccountField::Expiredate, user.expires_day.map(|day| day.to_string())),
    ];
    let given = settings.into_iter().filter(|(_, value)| value.is_some());
    items.extend(given.map(|(field, value)| (Item::Setting { user: user.name.clone(), field }, value)));
    items
}
