//! The requests that find and end the access of a person on a node.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{AgentRoute, OwnerLogin};

/// Changes nothing.
pub const FIND_ACCESS: AgentRoute<Credentials, FoundAccess> =
    AgentRoute::post("the access of a person", "/access/find");
/// Changes nothing.
pub const LIST_KEYS: AgentRoute<KeySearch, NodeKeys> = AgentRoute::post("the keys of all accounts", "/access/keys");
pub const ENDED_ACCESS: AgentRoute<(), NodeEndings> = AgentRoute::get("the access that has ended", "/access/ended");
/// Can be repeated.
pub const END_ACCESS: AgentRoute<EndAccess, NodeEndings> = AgentRoute::post("the end of access", "/access/ended");

/// Closes the sessions that are attributed to these credentials, and returns those that may be.
pub const CLOSE_SESSIONS: AgentRoute<Credentials, Vec<Session>> =
    AgentRoute::post("the end of sessions", "/access/close");

/// What a person logs in with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    pub person: String,
    /// `None` if the account with the person's name is somebody else's.
    pub account: Option<String>,
    /// Whether the logins of web servers with that name are somebody else's.
    pub spares_logins: bool,
    /// Public keys of SSH, in base64. They leave all accounts.
    pub keys: BTreeSet<String>,
    /// Keys that leave only the person's own account, since nobody is known to own them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub keys_of_account: BTreeSet<String>,
    /// The other accounts in which `keys` were found. A node may not find those of a directory by itself.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub shared_accounts: BTreeSet<String>,
    /// The names in the person's certificates for SSH.
    pub certificates: BTreeSet<String>,
    /// The names of the person's tokens. Nodes only keep them, for a state that is restored.
    pub operators: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FoundAccess {
    pub account: Option<AccountState>,
    /// The known keys, those with the person's name as a comment, and those of the account. They need not be the person's.
    pub keys: Vec<FoundKey>,
    /// Keys in the person's account whose comments name other people.
    pub keys_of_others: Vec<FoundKey>,
    /// The programs from which sshd also takes keys.
    #[serde(default)]
    pub key_commands: BTreeSet<String>,
    /// Files of the configuration with a login for a web server.
    pub logins: Vec<String>,
    pub sessions: Vec<Session>,
    /// The number of the account's processes.
    pub processes: usize,
    /// The ids of its waiting and running jobs, if the node is a controller of Slurm.
    #[serde(default)]
    pub jobs: Vec<String>,
    /// What could not be examined.
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct KeySearch {
    /// Accounts to search even if their directory does not list them.
    pub accounts: BTreeSet<String>,
}

/// The SSH keys that log in to a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct NodeKeys {
    pub keys: Vec<FoundKey>,
    /// The accounts that were searched.
    pub accounts: BTreeMap<String, AccountState>,
    /// The programs from which sshd also takes keys.
    pub key_commands: BTreeSet<String>,
    /// Where further keys may be, for people.
    pub gaps: Vec<String>,
    /// The files that should be readable, and are not.
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccountState {
    Open,
    Expired,
    /// Only its directory can end it.
    Directory,
    /// It is root's, or that of a program.
    System,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FoundKey {
    /// The account to which it logs in.
    pub account: String,
    /// In base64.
    pub key: String,
    /// As `ssh-keygen -l` prints it.
    pub fingerprint: String,
    pub comment: String,
    /// Its line admits the certificates that it signs.
    #[serde(default)]
    pub is_authority: bool,
}

/// A connection to sshd.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Session {
    pub account: String,
    pub process: i32,
    /// False if no log says who has opened it.
    pub is_attributed: bool,
    /// The log has its log-in, though perhaps without a key.
    #[serde(default)]
    pub is_logged: bool,
}

/// The last decision about each person, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endings(pub BTreeMap<String, Ending>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    pub credentials: Credentials,
    pub at: Timestamp,
    /// The person may get access again.
    pub is_lifted: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EndAccess {
    pub endings: Endings,
    /// It is left alone. If its key is not certain, that has a line for each possible one.
    pub login: OwnerLogin,
    /// The processes of sessions that are closed although they are not attributed.
    pub sessions: Vec<i32>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct NodeEndings {
    pub endings: Endings,
    /// Why some of that access has not ended.
    pub problems: Vec<String>,
}

impl FoundKey {
    /// The user in its comment, which `ssh-keygen` writes as `USER@HOST`.
    pub fn named_user(&self) -> &str {
        self.comment.split('@').next().unwrap_or_default()
    }
}

impl Endings {
    /// Keeps the later decision about each person. Returns whether one was new.
    pub fn merge(&mut self, other: &Self) -> bool {
        let later: Vec<_> = other.later_than(self).map(|(name, ending)| (name.clone(), ending.clone())).collect();
        let is_changed = !later.is_empty();
        self.0.extend(later);
        is_changed
    }

    pub fn later_than<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a String, &'a Ending)> {
        self.0.iter().filter(|(name, ending)| other.0.get(*name).is_none_or(|known| known.at < ending.at))
    }

    pub fn in_force(&self) -> impl Iterator<Item = &Credentials> {
        self.0.values().filter(|ending| !ending.is_lifted).map(|ending| &ending.credentials)
    }
}

/// Whether a name is that of a person, or an address of theirs: `Kim`, `kim@laptop`.
pub fn is_name_of(person: &str, name: &str) -> bool {
    name.to_lowercase()
        .strip_prefix(&person.to_lowercase())
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('@'))
}

/// Whether a name may be that of a person's device, but also that of another person: `kim-phone`, `kim-lee`.
pub fn resembles_name_of(person: &str, name: &str) -> bool {
    name.to_lowercase().strip_prefix(&person.to_lowercase()).is_some_and(|rest| rest.starts_with('-'))
}
