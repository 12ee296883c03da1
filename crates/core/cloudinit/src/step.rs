//! Defines the steps of a document, decoded and ready to be executed.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

/// Names a step within its document: `runcmd[2]` (counted from 0), `write_files[/etc/motd]`, `users[deploy]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepId(pub(crate) String);

impl StepId {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for StepId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// SHA-256 of everything that determines what a step does, in lower-case hex. Its position in the document is not included.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StepHash(pub(crate) String);

impl StepHash {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for StepHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub id: StepId,
    pub hash: StepHash,
    pub kind: StepKind,
    pub class: Class,
    /// Shell text that takes back what a command or reload has done.
    pub undo: Option<String>,
}

/// How a step is handled when it, or the state it created, has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Describes a state: checked on every run, and restored if it differs.
    Converge,
    /// Runs once. A changed one runs again only with `rerun`; otherwise the machine has to be replaced.
    Once { rerun: bool },
}

/// The two lists of commands; each runs as one shell script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Section {
    Boot,
    Run,
}

impl Section {
    pub fn key(self) -> &'static str {
        match self {
            Self::Boot => "bootcmd",
            Self::Run => "runcmd",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepKind {
    Command(Command),
    File(FileStep),
    /// No file or link may be at this absolute path.
    Absent(String),
    Mount(Mount),
    Hostname(Hostname),
    EtcHosts(EtcHosts),
    Group(Group),
    User(User),
    Password(Password),
    AuthorizedKeys(AuthorizedKeys),
    Timezone(String),
    Packages(Packages),
    /// Update the package lists.
    UpdateIndex,
    /// Upgrade all installed packages.
    Upgrade,
    Reload(Reload),
    FinalMessage(String),
    PowerState(PowerState),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    pub section: Section,
    /// Shell text; words of a list are quoted individually.
    pub text: String,
    /// Whether later commands run even if this one fails, as under cloud-init.
    pub keep_going: bool,
    /// Time limit; `None` means the default of the executor.
    pub timeout: Option<Duration>,
}

/// Whether a later step of the document writes to the same file, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Followed {
    No,
    ByAppend,
    ByWrite,
}

#[derive(Clone, PartialEq, Eq)]
pub struct FileStep {
    /// Absolute.
    pub path: String,
    pub content: Vec<u8>,
    pub append: bool,
    /// Permission bits; `None` means 0644, or unchanged for a file that is appended to or that an existing host has.
    pub mode: Option<u32>,
    /// `None` means root, or unchanged in the same cases.
    pub owner: Option<Owner>,
    pub followed: Followed,
}

impl fmt::Debug for FileStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileStep")
            .field("path", &self.path)
            .field("content", &String::from_utf8_lossy(&self.content))
            .field("append", &self.append)
            .field("mode", &self.mode.map(|mode| format!("{mode:04o}")))
            .field("owner", &self.owner)
            .field("followed", &self.followed)
            .finish()
    }
}

/// Names or numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub user: Option<String>,
    pub group: Option<String>,
}

/// A line of fstab.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub device: String,
    /// Absolute; `none` for swap.
    pub point: String,
    pub filesystem: String,
    pub options: String,
    pub dump: String,
    pub pass: String,
}

impl Mount {
    pub const DEFAULT_OPTIONS: &str = "defaults,nofail";

    pub fn has_default_options(&self) -> bool {
        self.options == Self::DEFAULT_OPTIONS
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hostname {
    pub name: String,
    /// Whether `/etc/hostname` is written as well.
    pub create_file: bool,
}

/// The entry for the node's own name in `/etc/hosts`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcHosts {
    pub hostname: String,
    pub fqdn: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    pub name: String,
    /// Existing users only; users that the document creates list the group themselves.
    pub members: Vec<String>,
}

#[expect(clippy::struct_excessive_bools, reason = "the switches of useradd, each with its own meaning")]
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct User {
    pub name: String,
    pub uid: Option<u32>,
    pub gecos: Option<String>,
    pub primary_group: Option<String>,
    pub groups: Vec<String>,
    /// Whether missing groups in `groups` are created.
    pub create_groups: bool,
    /// Whether a group with the user's name is created.
    pub user_group: bool,
    pub shell: Option<String>,
    /// The shell of a new account without `shell`.
    pub default_shell: Option<String>,
    /// The ids for groups that have to be created, by name.
    pub group_ids: BTreeMap<String, u32>,
    /// Whether the account expires when it leaves the document, and works again when it returns.
    pub expires_on_removal: bool,
    pub home: Option<String>,
    pub create_home: bool,
    pub system: bool,
    /// Days since 1970-01-01.
    pub expires_day: Option<i64>,
    pub inactive_days: Option<u32>,
    /// Rules for the user's own sudoers file; if empty, there is no such file.
    pub sudo: Vec<String>,
    /// Keys for our block in `authorized_keys`; if empty, there is no such block.
    pub ssh_authorized_keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Secret {
    /// Leave the password as it is.
    Keep,
    /// A hash in the format of `crypt`.
    Hashed(Redacted<String>),
    Plain(Redacted<String>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lock {
    Locked,
    /// The default. An account of an existing host keeps its lock as it is, unless the cluster has created the account.
    LockedIfNew,
    Unlocked,
    AsIs,
}

/// Password and lock are set when the step is new or changed, but never restored: the user may have changed them since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    pub user: String,
    pub secret: Secret,
    pub lock: Lock,
    /// Must be changed at the first login.
    pub expire: bool,
    /// Set only if the user has no password yet.
    pub only_first: bool,
    /// `chpasswd` or `password` sets this user's password after this step, so an existing one is left unchanged.
    pub set_later: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorizedKeys {
    pub user: String,
    pub keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Package {
    pub name: String,
    pub version: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packages {
    pub packages: Vec<Package>,
}

/// A command that runs once at first, and again whenever one of its files has been written since its last run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reload {
    /// Files from `write_files`, absolute and sorted.
    pub files: Vec<String>,
    /// Shell text, as in `Command`.
    pub text: String,
    /// Time limit; `None` means the default of the executor.
    pub timeout: Option<Duration>,
    /// The hashes of the steps that write these files.
    pub watched: Vec<StepHash>,
}

impl Reload {
    /// Whether this step of the same document writes or deletes one of the files.
    pub fn watches(&self, kind: &StepKind) -> bool {
        matches!(kind, StepKind::File(FileStep { path, .. }) | StepKind::Absent(path) if self.files.contains(path))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerMode {
    Reboot,
    PowerOff,
    Halt,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PowerState {
    pub mode: PowerMode,
    pub delay_minutes: u32,
    pub message: Option<String>,
    /// Shell text that must exit with 0.
    pub condition: Option<String>,
}
