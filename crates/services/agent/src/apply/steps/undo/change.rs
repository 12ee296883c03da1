//! Defines the stored records of changes. Later versions must be able to read them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// A value is recorded before it is written, and on a shared file system other nodes may still write an earlier one.
const WRITTEN_MAX: usize = 8;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    File(Box<FileChange>),
    /// Its entries have a record of their kind.
    Copy(CopyChange),
    /// It was created.
    Folder(PathBuf),
    /// The file or link was declared absent, and has a backup.
    Deleted(PathBuf),
    /// No change: when the path was written, links led to this file.
    Target {
        path: PathBuf,
        target: PathBuf,
    },
    Link {
        path: PathBuf,
        value: Setting<LinkValue>,
    },
    Mount(MountChange),
    /// Of an entry in `/etc/passwd` or `/etc/shadow`.
    Field {
        file: String,
        name: String,
        index: usize,
        value: Setting<Vec<u8>>,
    },
    Member {
        file: String,
        group: String,
        user: String,
    },
    /// The unit was started for the cluster, and did not run before.
    Unit(String),
    /// A unit that an existing host had enabled or running before a recipe declared it.
    UnitOfHost(String),
    Created(Account),
    /// No change: the user id and group id of the created user with the highest id.
    HighestIds([u32; 2]),
    /// No change: the user id and group id with which this user was created.
    UserIds(String, [u32; 2]),
    /// No change: it was found in a directory, and must not be created while that is down.
    InDirectory(Account),
    /// What cannot be undone, as text for people.
    Remaining(String),
    /// Takes the place of the record with this key.
    Undone(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Account {
    User(String),
    Group(String),
}

/// A value that the cluster has replaced.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Setting<T> {
    /// The last value that somebody else has set.
    pub(crate) before: T,
    pub(crate) written: Vec<T>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LinkValue {
    Missing,
    Link(PathBuf),
    File(Vec<u8>),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts in a stored format")]
pub(crate) struct FileChange {
    pub(crate) path: PathBuf,
    /// Below another mount, the same path is another file.
    pub(crate) mount_point: PathBuf,
    /// The digest and the time of the file as it was found; `None` if the cluster has created it.
    pub(crate) original: Option<(String, SystemTime)>,
    /// If all content was replaced: the digests of what was written. The original then has a backup.
    pub(crate) written: Option<Vec<String>>,
    /// It had the cluster's content already: from the host, or on a shared file system from another node.
    pub(crate) found_written: bool,
    /// It had that content apart from comments, or another record has said that it is taken over.
    #[serde(default)]
    pub(crate) found_similar: bool,
    /// The digests of all keys, rules and logins that the cluster has ever written to it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) declared_rights: BTreeSet<String>,
    /// The cluster has written it without recording what was there.
    #[serde(default)]
    pub(crate) is_origin_unknown: bool,
    /// Whether the original was the unchanged configuration file of a package.
    #[serde(default)]
    pub(crate) is_of_package: bool,
    /// The lines of the cluster's block.
    pub(crate) block: Option<Vec<String>>,
    /// Whether it had other lines than comments outside of that block.
    pub(crate) had_entries: bool,
    pub(crate) additions: Vec<Addition>,
    /// Mode, user and group, in this order.
    pub(crate) access: [Option<Setting<u32>>; 3],
}

/// The place of a copied file or tree. Below another mount or link, the same path is another copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CopyChange {
    pub(crate) path: PathBuf,
    pub(crate) is_tree: bool,
    /// The tree itself, or the folder of the file, without links.
    pub(crate) folder: PathBuf,
    pub(crate) mount_point: PathBuf,
}

/// Appended content.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Addition {
    pub(crate) content: Vec<u8>,
    pub(crate) offset: usize,
    /// How often the file had the same content before.
    pub(crate) copies: usize,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MountChange {
    /// The mount point, or the device of swap.
    pub(crate) target: String,
    /// The lines of fstab that were replaced.
    pub(crate) before: Vec<u8>,
    pub(crate) written: Vec<String>,
    pub(crate) was_mounted: bool,
}

pub(crate) fn digest(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}

pub(super) fn remember<T: PartialEq>(written: &mut Vec<T>, value: T) {
    written.retain(|known| *known != value);
    written.insert(0, value);
    written.truncate(WRITTEN_MAX);
}

impl<T: PartialEq> Setting<T> {
    /// The record for replacing `found` with `new`.
    pub(super) fn after(known: Option<Self>, found: T, new: T) -> Self {
        match known {
            Some(Self { before, written }) if written.contains(&found) => Self { before, written: vec![new, found] },
            _ => Self { before: found, written: vec![new] },
        }
    }

    /// The value to restore, unless somebody has changed it since.
    pub(super) fn undone(&self, found: &T) -> Option<&T> {
        self.written.contains(found).then_some(&self.before)
    }
}

impl Change {
    /// What it applies to. Each thing has one record.
    pub(super) fn key(&self) -> String {
        match self {
            Self::File(file) => file.key(),
            Self::Copy(copy) => copy.key(),
            Self::Folder(path) => format!("folder {}", path.display()),
            Self::UnitOfHost(name) => format!("unit of host {name}"),
            Self::Deleted(path) => format!("deleted {}", path.display()),
            Self::Target { path, .. } => target_key(path),
            Self::HighestIds(_) => "highest ids".to_owned(),
            Self::UserIds(name, _) => format!("ids of {name}"),
            Self::Unit(name) => format!("unit {name}"),
            Self::Link { path, .. } => link_key(path),
            Self::Mount(mount) => mount_key(&mount.target),
            Self::Field { file, name, index, .. } => field_key(file, name, *index),
            Self::Member { file, group, user } => member_key(file, group, user),
            Self::Created(account) | Self::InDirectory(account) => account.key(),
            Self::Remaining(text) => format!("remaining {text}"),
            Self::Undone(key) => key.clone(),
        }
    }

    pub(super) fn path(&self) -> Option<&Path> {
        match self {
            Self::File(file) => Some(&file.path),
            Self::Copy(copy) => Some(&copy.path),
            Self::Folder(path) | Self::Deleted(path) => Some(path),
            _ => None,
        }
    }
}

impl FileChange {
    pub(crate) fn key(&self) -> String {
        format!("file {}\0{}", self.path.display(), self.mount_point.display())
    }
}

impl CopyChange {
    pub(crate) fn key(&self) -> String {
        let [path, folder, point] = [&self.path, &self.folder, &self.mount_point].map(|path| path.display());
        format!("{} {path}\0{folder}\0{point}", if self.is_tree { "tree" } else { "copy" })
    }
}

impl Account {
    pub(crate) fn key(&self) -> String {
        match self {
            Self::User(name) => format!("user {name}"),
            Self::Group(name) => format!("group {name}"),
        }
    }
}

pub(super) fn link_key(path: &Path) -> String {
    format!("link {}", path.display())
}

pub(super) fn mount_key(target: &str) -> String {
    format!("mount {target}")
}

pub(super) fn member_key(file: &str, group: &str, user: &str) -> String {
    format!("member {file} {group} {user}")
}

pub(super) fn field_key(file: &str, name: &str, index: usize) -> String {
    format!("field {file} {name} {index}")
}

pub(super) fn target_key(path: &Path) -> String {
    format!("target {}", path.display())
}
