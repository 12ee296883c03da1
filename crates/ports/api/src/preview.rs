//! What an agent predicts about a document that it has not applied.

use std::collections::BTreeMap;

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::{AgentRoute, Kept, Origins, Removal};

/// Changes nothing on the node. Agents before version 0.4 do not have this route.
pub const PREVIEW: AgentRoute<PreviewRequest, Preview> =
    AgentRoute::post("the preview of a configuration", "/v1/config/preview");

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PreviewRequest {
    pub document: Redacted<String>,
    #[serde(default)]
    pub origins: Origins,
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
    /// The text that each appending step would look for and replace, by the id of the step.
    pub additions: BTreeMap<String, EarlierAddition>,
}

/// Why the node would certainly fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRefusal {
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
