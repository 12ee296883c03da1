//! The answers of plug-ins, and the names of their machines. Unknown fields are ignored, so that the protocol can grow.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use muster_cloud::SCOPE_TAG;
use muster_provider::Tags;
use muster_types::{ClientToken, MachineId, NodeName};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

pub(crate) const VERSION: u64 = 1;
/// A repeated request waits this long at most, and must still end within the engine's limit for a call.
pub(crate) const VISIBLE_WITHIN_MAX: Duration = Duration::from_mins(5);
const DIGEST_BYTES: usize = 6;

/// The answer to `describe`.
#[derive(Debug, Deserialize)]
pub(crate) struct Description {
    /// The optional ones that it has.
    #[serde(default)]
    pub(crate) operations: BTreeSet<String>,
    pub(crate) visible_within_s: u64,
    pub(crate) concurrency: Option<usize>,
    #[serde(default)]
    pub(crate) works_from_any_machine: bool,
}

/// The answer to `list`.
#[derive(Debug, Deserialize)]
pub(crate) struct Listed {
    pub(crate) account: String,
    pub(crate) machines: Vec<Entry>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Entry {
    pub(crate) id: MachineId,
    pub(crate) name: String,
    pub(crate) state: State,
    #[serde(default)]
    pub(crate) tags: Tags,
    pub(crate) address: Option<IpAddr>,
    pub(crate) public_address: Option<IpAddr>,
    pub(crate) detail: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// What an interrupted `create` has left, such as a disk.
    Unfinished,
    Starting,
    Running,
    Stopped,
    Failed,
    Removing,
}

/// The answer to `create`.
#[derive(Deserialize)]
pub(crate) struct Created {
    pub(crate) id: MachineId,
}

/// The answer to `console`.
#[derive(Deserialize)]
pub(crate) struct Console {
    pub(crate) text: String,
}

/// The field `error` of any answer.
#[derive(Deserialize)]
pub(crate) struct Refusal {
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
    #[serde(default)]
    pub(crate) kind: RefusalKind,
    /// The plug-in is certain that it has changed nothing.
    #[serde(default)]
    pub(crate) unchanged: bool,
}

#[derive(Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RefusalKind {
    #[default]
    Permanent,
    Temporary,
    Throttled,
}

impl Entry {
    /// `None` if Muster has not created it. Users may rename machines, and parts of machines have no tags.
    pub(crate) fn scope(&self) -> Option<&str> {
        self.tags.get(SCOPE_TAG).map(String::as_str).or_else(|| match self.name.split('.').collect::<Vec<_>>()[..] {
            ["muster", scope, _, digest] if digest.len() == 2 * DIGEST_BYTES => Some(scope),
            _ => None,
        })
    }
}

/// What the names of all machines of a node begin with.
pub(crate) fn name_prefix(scope: &str, node: &NodeName) -> String {
    format!("muster.{scope}.{node}.")
}

/// The name of a machine in the cloud, which is the same for the same request.
pub(crate) fn machine_name(scope: &str, node: &NodeName, token: &ClientToken) -> String {
    format!("{}{}", name_prefix(scope, node), hex::encode(&Sha256::digest(token.as_str())[..DIGEST_BYTES]))
}
