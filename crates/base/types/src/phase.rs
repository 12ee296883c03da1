//! The phases of a node, from planned to removed.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The phase of a node. Documented in `docs/reference/commands.md`; the names are part of the JSON output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum Phase {
    /// In the file, not yet requested.
    Planned,
    /// The machine has been requested from the provider.
    Creating,
    /// The machine exists and is starting.
    Booting,
    /// Its agent is being enrolled.
    Joining,
    /// Its agent is applying the configuration.
    Configuring,
    /// Health checks are running.
    Checking,
    /// Joined, configured, and every health check passed.
    Ready,
    /// Something went wrong; the reason is recorded.
    Failed,
    /// The machine exists and does not run.
    Stopped,
    /// Its work is being moved to other nodes.
    Draining,
    /// It is being removed.
    Removing,
}

impl Phase {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Creating => "creating",
            Self::Booting => "booting",
            Self::Joining => "joining",
            Self::Configuring => "configuring",
            Self::Checking => "checking",
            Self::Ready => "ready",
            Self::Failed => "failed",
            Self::Stopped => "stopped",
            Self::Draining => "draining",
            Self::Removing => "removing",
        }
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
