//! Describes one way in which a step gives or ends access. Nodes store these types, so later versions must read them.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// `None` if a line of a file does not name a single user.
    pub(crate) user: Option<String>,
    pub(crate) access: Access,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Access {
    Key(String),
    Sudo(String),
    Membership(String),
    PrimaryGroup(String),
    /// The hash of the step that sets the password.
    Password(String),
    KeyInFile {
        path: String,
        line: String,
    },
    SudoInFile {
        path: String,
        line: String,
    },
    /// A line of an htpasswd file.
    Login {
        path: String,
        line: String,
    },
    Export {
        path: String,
        line: String,
    },
    /// The step adds this line to the revoked keys of sshd.
    RevokedKey {
        path: String,
        line: String,
    },
    /// The step locks the password.
    Lock,
    /// The step lets the account expire on this day.
    Expiry(i64),
    /// The step gives the account this shell, which refuses log-ins.
    Shell(String),
    /// The account of a person. The node decides whether it expires when it leaves the document.
    Account,
}

impl Entry {
    /// Whether it gives access, as opposed to ending it.
    pub(crate) fn is_right(&self) -> bool {
        !matches!(self.access, Access::RevokedKey { .. } | Access::Lock | Access::Expiry(_) | Access::Shell(_))
    }

    pub(crate) fn of(user: &str, access: Access) -> Self {
        Self { user: Some(user.to_owned()), access }
    }

    pub(crate) fn path(&self) -> Option<&str> {
        match &self.access {
            Access::KeyInFile { path, .. }
            | Access::SudoInFile { path, .. }
            | Access::Login { path, .. }
            | Access::Export { path, .. }
            | Access::RevokedKey { path, .. } => Some(path),
            _ => None,
        }
    }
}
