//! Defines the entries of a plan that are not nodes: changes of other resources, and descriptions of clouds and ports.

use muster_types::{GroupName, NodeName, ResourceKind};
use schemars::JsonSchema;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::Risk;

#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ResourceVerb {
    Add,
    Update,
    Remove,
}

/// What happens to one resource other than a node.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct ResourceChange {
    pub verb: ResourceVerb,
    pub kind: ResourceKind,
    /// Empty if a cluster has only one of its kind.
    pub name: String,
    /// What is done and why, as text for people.
    pub reason: String,
    pub risk: Risk,
    /// Its risk is the purpose of the command, as with a rolling update or the rules of new machines, and needs no confirmation.
    pub intended: bool,
    /// It is carried out only if `--allow-destroy` names its node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub protected: bool,
    /// Reverting it could lose data, so a failed rollout leaves its node as it is.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub irreversible: bool,
    /// Its node cannot carry it out, for the cause in `reason`.
    #[serde(skip)]
    pub is_refused: bool,
    /// Its data is lost, but `--restore` would bring it back.
    #[serde(skip)]
    pub is_restorable: bool,
    /// `reason` quotes the errors of a program, which may have a time or a process id. The hash of a plan leaves it out.
    #[serde(skip)]
    pub quotes_errors: bool,
    /// The node that has the resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
    /// The only steps that may run, if they are known in advance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub steps: Option<Vec<String>>,
    /// SHA-256 of the new definition, if `reason` does not contain all of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

/// Where new machines are created. What the cloud does not say is null or missing.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct CloudSummary {
    pub provider: String,
    pub account: Option<String>,
    pub region: Option<String>,
    pub machines: Vec<MachineCount>,
}

#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct MachineCount {
    pub count: usize,
    /// The instance type or flavor, with its alternatives.
    pub machine_type: String,
}

/// A port that answers other machines without a login.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize)]
pub struct OpenPort {
    pub group: GroupName,
    /// Null if its program chooses the number at each start.
    pub port: Option<u16>,
    /// What others get there, as text for people.
    pub what: String,
}

impl ResourceVerb {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Update => "update",
            Self::Remove => "remove",
        }
    }
}

impl ResourceChange {
    /// A change without a risk.
    pub fn new(verb: ResourceVerb, kind: ResourceKind, name: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            verb,
            kind,
            name: name.into(),
            reason: reason.into(),
            risk: Risk::NONE,
            intended: false,
            protected: false,
            irreversible: false,
            is_refused: false,
            is_restorable: false,
            quotes_errors: false,
            node: None,
            steps: None,
            digest: None,
        }
    }

    pub fn with_risk(self, risk: Risk) -> Self {
        Self { risk, ..self }
    }

    pub fn intended_if(self, intended: bool) -> Self {
        Self { intended, ..self }
    }

    pub fn on(self, node: &NodeName) -> Self {
        Self { node: Some(node.clone()), ..self }
    }

    /// Makes it need `--allow-destroy`, which also confirms it.
    pub fn destroying_data_of(self, node: &NodeName) -> Self {
        Self { protected: true, intended: true, risk: Risk::LOSES_DATA, ..self.on(node) }
    }

    /// Makes the hash of the plan depend on a definition that is too long to be shown.
    pub fn with_digest_of(self, definition: &impl Serialize) -> Self {
        let content = serde_json::to_vec(definition).expect("definitions have only strings as keys");
        Self { digest: Some(hex::encode(Sha256::digest(content))), ..self }
    }

    /// `remove service db`.
    pub fn title(&self) -> String {
        let verb = if self.kind == ResourceKind::Agent { "upgrade" } else { self.verb.as_str() };
        format!("{verb} {} {}", self.kind, self.name).trim_end().to_owned()
    }
}
