//! What has left the configuration of a node: what the node would remove, and what it keeps.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{DataIdentity, Generation};
use serde::{Deserialize, Serialize};

use crate::data::{Acceptance, LastingData};
use crate::{AgentRoute, ChangeRules, StatusReply};

/// The key in `StatusReply::parts` of a list of [`Kept`]. It is missing if the list is empty.
pub const KEPT_PART: &str = "kept";

/// Answers with those of the named items that are still kept.
pub const CHANGE_KEPT: AgentRoute<KeptRequest, Vec<Kept>> = AgentRoute::post("what it has kept", "/config/kept");

/// The owner calls it for one node at a time, after all nodes have their documents.
pub const SETTLE_SHARED: AgentRoute<SharedRequest, ()> = AgentRoute::post("its shared files", "/config/shared");

/// What the owner has decided about files that several nodes may see.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SharedRequest {
    pub generation: Generation,
    /// The items that no node wants any more.
    pub released: BTreeSet<String>,
    /// Keys that another node may have removed, by their users. They are written again if the node's document has them.
    pub keys: BTreeMap<String, Vec<String>>,
}

/// What one node reports for a [`muster_types::KeptItem`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Kept {
    pub item: String,
    pub recipe: Option<String>,
    pub reason: String,
    /// Its path, if it is kept only because other nodes may want it.
    pub shared_file: Option<String>,
}

/// Something that a node would undo.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Removal {
    pub item: String,
    /// The file that changes.
    pub path: Option<String>,
    /// What happens, as text for people.
    pub effect: String,
    pub interrupts_work: bool,
    pub opens_access: bool,
}

/// What the owner knows about a document beyond its steps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts in a stored format")]
pub struct Origins {
    /// The recipe of each file, by its path, and of each other item, by its name. All others are the group's own.
    pub recipes: BTreeMap<String, String>,
    /// The units that packages and commands of recipes start, in that order.
    pub units: Vec<String>,
    /// Whether the data of its recipe needs a file, by its path. Of the other files, it may need the private ones.
    pub needed_by_data: BTreeMap<String, bool>,
    /// The recipes that keep data on the node.
    pub with_data: BTreeSet<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<LastingData>,
    /// What the owner has recorded about that data. The node uses it where it has no record of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_identity: Option<Box<DataIdentity>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepts_data: Option<Acceptance>,
    /// What others get at each port that answers without a login.
    pub open_ports: BTreeMap<u16, String>,
    /// Whether the machine holds protected data.
    pub is_protected: bool,
    /// The ids of the steps that cannot be reverted. `None` if the owner or the agent was older than 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub irreversible: Option<BTreeSet<String>>,
    /// The account with which the owner logs in to this existing host, if it is known. It is given only when a user loses access.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_account: Option<String>,
    /// The keys with which it may log in there, as lines of `authorized_keys`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login_keys: Option<String>,
    /// Whether the node returns to this document by itself, after a run that has failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_revert: bool,
    /// Whether a revert or rollback returns the node to this document.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_earlier: bool,
    /// Whether edited commands may run on this machine, which is an existing host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub edits_in_place: bool,
    /// The beginning of each command as its file has it, before templates bring secrets; by the id of its step.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub commands: BTreeMap<String, String>,
    /// The users whose groups, keys or sudo rules come from several recipes.
    #[serde(skip)]
    pub joined_users: BTreeSet<String>,
    /// The hash of the last document that the owner has recorded for the node.
    pub recorded: Option<String>,
    /// The items whose removal or change the approved plan names.
    pub approved: BTreeSet<String>,
    /// The items that left a document without `prune` which the node has missed.
    pub left_earlier: BTreeSet<String>,
    /// The ids of the steps that have to wait for the next request. With any, the document ends as failed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<String>,
    /// Only the owner uses them, so agents get none.
    #[serde(skip_serializing_if = "ChangeRules::is_empty")]
    pub rules: ChangeRules,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeptRequest {
    pub generation: Generation,
    pub action: KeptAction,
    pub items: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeptAction {
    Remove,
    /// It stays on the node, and is no longer listed.
    Forget,
}

impl StatusReply {
    /// The entry of `parts` that says whether the machine was protected when it got its last document.
    pub const PROTECTED: &str = "protected";

    /// `None` if the node has not recorded it.
    pub fn is_protected(&self) -> Option<bool> {
        self.parts.get(Self::PROTECTED)?.as_bool()
    }

    pub fn kept(&self) -> Vec<Kept> {
        self.parts.get(KEPT_PART).and_then(|list| Vec::deserialize(list).ok()).unwrap_or_default()
    }
}
