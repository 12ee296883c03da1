//! Messages between the controller and its clients.

use std::collections::BTreeMap;
use std::path::PathBuf;

use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::WindowSize;

/// The HTTPS port of the controller.
pub const CONTROLLER_PORT: u16 = 7377;

/// A permission that a request may require.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Take tasks and report their results, as workers do.
    Work,
    /// See clusters, nodes and tasks, but no secrets.
    Read,
    /// Change clusters, run commands on their nodes, submit tasks.
    Operate,
    /// Manage operators and keys.
    Admin,
}

impl Permission {
    pub const ALL: [Self; 4] = [Self::Work, Self::Read, Self::Operate, Self::Admin];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Work => "work",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }
}

impl std::fmt::Display for Permission {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// A set of permissions for an operator. Roles are not ordered: no role includes another one by definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum Role {
    /// For workers: someone who takes over a worker's machine gets only its tasks.
    Work,
    /// For monitoring and read-only users.
    Read,
    /// For people who manage clusters. They can run programs as root on the nodes.
    Operate,
    /// For administrators of the controller.
    Admin,
}

impl Role {
    pub const ALL: [Self; 4] = [Self::Work, Self::Read, Self::Operate, Self::Admin];

    pub fn permissions(self) -> &'static [Permission] {
        match self {
            Self::Work => &[Permission::Work],
            Self::Read => &[Permission::Read],
            Self::Operate => &[Permission::Work, Permission::Read, Permission::Operate],
            Self::Admin => &Permission::ALL,
        }
    }

    pub fn may(self, permission: Permission) -> bool {
        self.permissions().contains(&permission)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Work => "work",
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

impl std::str::FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| format!("there is no role `{text}`: a role is work, read, operate or admin"))
    }
}

/// The response to `GET /api/v1/health`: shows that the controller responds, and how it identified the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Health {
    /// The version of the program.
    pub version: String,
    pub pid: u32,
    pub started_at: Timestamp,
    /// The operator as whom the request was authenticated.
    pub caller: String,
    pub role: Role,
    /// Whether the caller is a user of the controller's machine who could change its state directly.
    #[serde(default)]
    pub is_owner: bool,
}

/// A command line for the controller to run. It is sent in the first frames after the upgrade of `POST
/// /api/v1/commands` (`Upgrade: muster-command`), as JSON in parts, ended by an empty frame. Further frames are the same as
/// for `exec`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CommandRequest {
    /// Arguments without the program's name.
    pub words: Vec<String>,
    /// The client's environment variables that affect the command; all of them from a process of the same user.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// The current folder of the client.
    pub folder: PathBuf,
    /// Files that the command reads, for a controller without access to the client's files. The paths are those of the client.
    #[serde(default)]
    pub files: Vec<SentFile>,
    /// The client's terminal, if any of its three files is one.
    pub window: Option<WindowSize>,
    /// Which of the three are not terminals.
    #[serde(default)]
    pub pipes: [bool; 3],
}

/// A file that is sent with a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SentFile {
    /// Absolute, without `..`.
    pub path: PathBuf,
    /// Base64.
    pub content: String,
}

/// Largest request for a command, including its files.
pub const COMMAND_BYTES_MAX: usize = 64 << 20;
