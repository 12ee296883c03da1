//! Lists the lasting effects of steps. What one document has and the next one lacks has left the configuration.
//!
//! Nodes store these types, so later versions must be able to read them.

use std::collections::BTreeSet;
use std::fmt;

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::access::lists_rights;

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

/// The items of a step, each with the `value` of its effect.
pub(crate) type Items = Vec<(Item, Option<String>)>;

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
    /// Whether a unit that stays on the node runs, and is enabled or masked.
    UnitState(String),
    /// The files that a step of this kind has installed in a folder.
    Software {
        kind: String,
        folder: String,
    },
    /// The processes that the step with this id has left running.
    Processes(String),
    /// The step with this id has failed when it ran for the removal of its files.
    FailedReload(String),
    Folder(String),
    /// Of a path whose content the document does not write.
    Attribute {
        path: String,
        which: Attribute,
    },
    Link(String),
    /// What the rule with this id has done to the lines of a file.
    Line {
        path: String,
        rule: String,
    },
    /// The package keeps its version.
    Hold(String),
    AbsentPackage(String),
    /// The package that was installed from the file with this name.
    PackageFile(String),
    /// What the command of this entry of `ensure` has done.
    Ensured(String),
    /// A file or tree whose content the document names by its hash.
    Copy {
        path: String,
        is_tree: bool,
    },
    /// The entries that have left the tree at this path, which is still in the document. Only its node knows them.
    Leftovers(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Attribute {
    Mode,
    User,
    Group,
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
    /// The name of the `ensure` step that loads the port filter.
    pub const PORT_FILTER: &str = "muster-port-filter";

    /// The recipe whose `on_remove` it is. That may belong to a role, `RECIPE.ROLE`, or to a feature, `RECIPE+FEATURE`.
    pub fn removed_recipe(&self) -> Option<&str> {
        let Self::Reload(id) = self else { return None };
        id.strip_prefix("on_remove[")?.split(['.', '+', ']']).next()
    }

    /// The file that it is, or is a part of.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::File(path)
            | Self::Addition { path, .. }
            | Self::Mode(path)
            | Self::Owner { path, .. }
            | Self::Absence(path)
            | Self::Folder(path)
            | Self::Attribute { path, .. }
            | Self::Link(path)
            | Self::Copy { path, .. }
            | Self::Leftovers(path)
            | Self::Line { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Its path, or that of its software.
    pub fn place(&self) -> Option<&str> {
        if let Self::Software { folder, .. } = self { Some(folder) } else { self.path() }
    }

    /// Access ends whether or not a document asks for removals.
    pub fn gives_access(&self) -> bool {
        matches!(self, Self::Setting { field: AccountField::PrimaryGroup, .. })
    }

    /// Whether it is a copy, or a part of one.
    pub fn is_copy(&self) -> bool {
        matches!(self, Self::Copy { .. } | Self::Leftovers(_))
    }

    /// Whether undoing it runs a script.
    pub fn is_command(&self) -> bool {
        matches!(self, Self::Command(_) | Self::Reload(_) | Self::Ensured(_))
    }

    /// Whether it is the step that loads the port filter, whose `undo` is Muster's own and deletes no data.
    pub fn is_port_filter(&self) -> bool {
        matches!(self, Self::Ensured(name) if name == Self::PORT_FILTER)
    }

    pub fn removal_interrupts_work(&self) -> bool {
        matches!(self, Self::Unit(_) | Self::Mount(_) | Self::Software { .. })
            || self.is_command()
            || matches!(self, Self::Setting { field: AccountField::Homedir, .. })
            || self.is_list_of_rights()
    }

    /// Whether it is, or is a part of, a file of sudo rules, SSH keys, logins or NFS exports.
    pub fn is_list_of_rights(&self) -> bool {
        matches!(self, Self::File(path) | Self::Addition { path, .. } if lists_rights(path))
    }

    /// Whether it may be a restriction.
    pub fn removal_opens_access(&self) -> bool {
        match self {
            // A file that returns may have been deleted because it gave access.
            Self::Mode(_)
            | Self::MountFlags(_)
            | Self::Absence(_)
            | Self::UnitState(_)
            | Self::Attribute { .. }
            | Self::AbsentPackage(_)
            | Self::Line { .. } => true,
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
                let first = Self::Owner { path: path.clone(), user: None, group: None };
                matches!(wanted.range(first..).next(), Some(Self::Owner { path: other, .. }) if other == path)
            }
            Self::Processes(id) | Self::FailedReload(id) => !wanted.contains(&Self::Reload(id.clone())),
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
            Self::File(path) | Self::Copy { path, is_tree: false } => write!(f, "file:{path}"),
            Self::Copy { path, is_tree: true } => write!(f, "tree:{path}"),
            Self::Leftovers(path) => write!(f, "leftovers:{path}"),
            Self::Addition { path, sha256 } => write!(f, "lines:{path}:{sha256:.8}"),
            Self::Mode(path) | Self::Attribute { path, which: Attribute::Mode } => write!(f, "mode:{path}"),
            Self::Owner { path, .. } | Self::Attribute { path, .. } => write!(f, "owner:{path}"),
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
            Self::Reload(id) | Self::FailedReload(id) => f.write_str(&id.replace('[', ":").replace(']', "")),
            Self::Volume(name) => write!(f, "volume:{name}"),
            Self::UnitState(name) => write!(f, "unit_state:{name}"),
            Self::Software { kind, folder } => write!(f, "{kind}:{folder}"),
            Self::Processes(id) => write!(f, "processes:{}", Self::Reload(id.clone())),
            Self::Folder(path) => write!(f, "folder:{path}"),
            Self::Link(path) => write!(f, "link:{path}"),
            Self::Line { path, rule } => write!(f, "line:{path}:{rule:.8}"),
            Self::Hold(name) => write!(f, "hold:{name}"),
            Self::AbsentPackage(name) => write!(f, "absent_package:{name}"),
            Self::PackageFile(name) => write!(f, "package_file:{name}"),
            Self::Ensured(name) => write!(f, "ensure:{name}"),
            Self::Port(port) => write!(f, "port:{port}"),
        }
    }
}
