//! Keeps a node's late configuration within what the user has approved. Pure.

use std::collections::BTreeSet;

use muster_api::{Check, Origins};
use muster_plan::{Action, Plan, ResourceChange, Verb};
use muster_store::StoredText;
use muster_types::{GroupName, NodeName};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::compile::{Compiled, DesiredNode, Rendered};
use crate::{EngineError, Prepared, stored};

/// A run that has succeeded on all nodes that it could reach.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Approval {
    pub(super) node: NodeName,
    /// The hash of the sources of its file.
    pub(super) file: String,
    /// No later run has been meant for the node, so the saved file is the approved one.
    pub is_last: bool,
    /// The groups that have to catch up first.
    pub needs: Vec<GroupName>,
    pub may_lock_out: bool,
    pub(super) risks: BTreeSet<String>,
    /// `None` if it depended on nodes that had not joined.
    pub(super) configuration: Option<Configuration>,
}

/// What the node gets if a later file fails.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Configuration {
    pub(super) document: StoredText,
    checks: Vec<Check>,
    origins: Origins,
    /// A hash of what a run takes from the saved file instead of the document.
    settings: String,
}

impl Configuration {
    pub(super) fn new(rendered: &Rendered, node: &DesiredNode) -> Self {
        let Rendered { document, checks, origins, .. } = rendered.clone();
        Self { document: stored::text_of(&document), checks, origins, settings: settings_hash(node) }
    }

    pub(super) fn fits(&self, node: &DesiredNode) -> bool {
        self.settings == settings_hash(node)
    }
}

/// Another version of the program may give another hash, which only makes the node wait for `up`.
fn settings_hash(node: &DesiredNode) -> String {
    hex::encode(Sha256::digest(format!("{:?} {:?} {}", node.recipes, node.place, node.machine_hash)))
}

impl Approval {
    /// Makes the saved file render the approved configuration for the node.
    pub fn apply_to(&self, compiled: &mut Compiled) -> Result<(), EngineError> {
        let Some(Configuration { document, checks, origins, .. }) =
            self.configuration.clone().filter(|_| !self.is_last)
        else {
            return Ok(());
        };
        let document = stored::read(&document).cloned().ok_or_else(|| EngineError::NodesRefuse {
            message: format!("the approved configuration of {} cannot be read", self.node),
            hint: "run `muster up`".to_owned(),
        })?;
        let rendered = Rendered {
            document,
            checks,
            origins,
            outside: None,
            user_data: None,
            left_out: BTreeSet::new(),
            follows: false,
        };
        compiled.earlier.insert(self.node.clone(), rendered);
        Ok(())
    }

    /// Refuses a plan that does more than configure nodes, or has risks that the approved one did not show.
    pub fn excess(&self, prepared: &Prepared) -> Option<EngineError> {
        let is_approved = |action: &Action| match action.verb {
            Verb::Keep => true,
            Verb::Configure => self.is_last || action.node == self.node,
            Verb::Create | Verb::Start | Verb::Replace | Verb::Remove => false,
        };
        let actions = prepared.actions().iter().filter(|action| !is_approved(action));
        let mut excess: Vec<String> =
            actions.map(|action| format!("{} {}", action.verb.as_str(), action.node)).collect();

        let risky = prepared.changes().iter().filter(|change| change.needs_confirmation());
        let unapproved = risky.filter(|change| risks_of(change).any(|risk| !self.risks.contains(&risk)));
        excess.extend(unapproved.map(ResourceChange::title));
        (!excess.is_empty()).then(|| EngineError::NodesRefuse {
            message: format!("nobody has approved this: {}", excess.join(", ")),
            hint: "run `muster up`".to_owned(),
        })
    }
}

pub(super) fn risks(plan: &Plan) -> BTreeSet<String> {
    plan.changes().iter().flat_map(risks_of).collect()
}

fn risks_of(change: &ResourceChange) -> impl Iterator<Item = String> {
    let ResourceChange { verb, kind, name, node, risk, .. } = change;
    let node = node.as_ref().map_or("", NodeName::as_str);
    let all = [(risk.loses_data, "data"), (risk.interrupts_work, "work"), (risk.opens_access, "access")];
    all.into_iter()
        .filter(|(applies, _)| *applies)
        .map(move |(_, risk)| format!("{risk}/{}/{kind}/{node}/{name}", verb.as_str()))
}
