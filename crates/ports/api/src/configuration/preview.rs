//! What an agent predicts about a document that it has not applied.

use std::collections::BTreeMap;

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::{AgentRoute, Kept, Origins, Removal};

/// Changes nothing on the node.
pub const PREVIEW: AgentRoute<PreviewRequest, Preview> =
    AgentRoute::post("the preview of a configuration", "/config/preview").slow();

/// Changes nothing on the node.
pub const OBSERVE: AgentRoute<ObserveRequest, Observed> =
    AgentRoute::post("its differences from a configuration", "/config/observe").slow();

/// The ids of the steps of `ensure` whose tests do not pass. The status leaves them out.
pub const FAILING_TESTS: AgentRoute<(), Vec<String>> = AgentRoute::get("its tests", "/config/tests").slow();

/// The owner has run scripts of recipes. What they have changed in the software of recipes is no drift.
pub const ACCEPT_CHANGES: AgentRoute<muster_types::Generation, ()> =
    AgentRoute::post("the changes by scripts", "/config/accept");

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PreviewRequest {
    pub document: Redacted<String>,
    #[serde(default)]
    pub origins: Origins,
    /// The manifests of the document's trees that the node may lack, in base64, by their hashes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub manifests: BTreeMap<String, String>,
    /// Whether the node tries to connect to the package servers that the document needs.
    #[serde(default)]
    pub tries_servers: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Preview {
    /// The ids of the steps that would run, in their order.
    pub steps: Vec<String>,
    /// The access that would end, such as `anna group adm`.
    pub revoked: Vec<String>,
    /// The commands that ran for a document that has failed, and that the new one does not have.
    pub abandoned: Vec<String>,
    /// The commands that would run although the effects of an earlier run of them are kept.
    pub repeated: Vec<String>,
    pub removals: Vec<Removal>,
    /// Everything that would be kept afterwards.
    pub kept: Vec<Kept>,
    /// The users whose keys would leave a home that other nodes may see.
    pub shared_homes: Vec<String>,
    pub refusals: Vec<StepRefusal>,
    pub notices: Vec<Notice>,
    /// The text that each appending step would look for and replace, by the id of the step.
    pub additions: BTreeMap<String, EarlierAddition>,
    /// The package servers that the steps need and that the node cannot reach, as `HOST:PORT`.
    pub unreachable_servers: Vec<String>,
}

/// Why the node would certainly fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRefusal {
    /// The id of the step.
    #[serde(default)]
    pub step: String,
    pub message: String,
    pub hint: String,
    /// The step would displace a mount of somebody else.
    pub is_mount_in_use: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierAddition {
    pub content: Redacted<Vec<u8>>,
    /// Its position in the file when it was last seen.
    pub offset: Option<usize>,
}

/// A consequence of a step that the file does not show, and that every plan names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Notice {
    /// Such as `package:nginx`.
    pub item: String,
    /// What happens, as text for people.
    pub effect: String,
    pub interrupts_work: bool,
    /// Whether the item leaves the node.
    #[serde(default)]
    pub is_removal: bool,
}

impl Notice {
    pub fn new(item: String, effect: String) -> Self {
        Self { item, effect, interrupts_work: false, is_removal: false }
    }

    pub fn interrupting_if(self, interrupts_work: bool) -> Self {
        Self { interrupts_work, ..self }
    }

    pub fn removal_if(self, is_removal: bool) -> Self {
        Self { is_removal, ..self }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ObserveRequest {
    /// The node compares itself with the steps of this document.
    pub document: Option<Redacted<String>>,
    /// The node reads these files.
    pub paths: Vec<String>,
    /// As in [`PreviewRequest`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub manifests: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// What each step would change, by its id.
    pub steps: BTreeMap<String, Vec<Difference>>,
    /// What would change because access ends.
    pub revocations: Vec<Difference>,
    /// One entry for each path of the request.
    pub files: Vec<Option<FoundFile>>,
}

/// One thing that a step would change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The file, folder or unit that it concerns.
    pub path: String,
    /// For people: `new user anna`.
    pub text: String,
    /// The name of the item, if the difference is that the node lacks this package, user, group, folder or file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
}

impl Difference {
    pub fn new(path: impl Into<String>, text: impl Into<String>) -> Self {
        Self { path: path.into(), text: text.into(), lacks: None }
    }

    pub fn lacking(self, item: &impl ToString) -> Self {
        Self { lacks: Some(item.to_string()), ..self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundFile {
    pub mode: u32,
    /// User and group, each by name and by number.
    pub owner: [(String, String); 2],
    /// In base64. Of a larger file, it has one byte more than `BYTES_MAX`.
    pub content: Redacted<String>,
}

impl FoundFile {
    pub const BYTES_MAX: usize = 256 << 10;
}
