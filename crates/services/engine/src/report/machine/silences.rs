//! Stores which conditions of machines are known and accepted, and why.

use muster_api::{Condition, HealthState};
use muster_store::{Documents, NodeRecord, Store, StoreError};
use muster_types::{ClusterName, NodeName, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const DOCUMENT: &str = "silences";

/// Makes a condition of one machine `inactive`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Silence {
    pub node: NodeName,
    /// The id of its machine. Another machine of this node is not silenced.
    pub machine: String,
    /// Without the node, such as `disk/scratch`.
    pub condition: String,
    /// A worse state than this is reported.
    pub state: HealthState,
    pub reason: String,
    pub since: Timestamp,
    /// Null if it lasts until it is removed.
    pub until: Option<Timestamp>,
}

/// The silences of one cluster. Changing them needs no lease, so it also works during a run.
pub struct Silences(Documents);

impl Silences {
    pub fn of(store: &dyn Store, cluster: &ClusterName) -> Self {
        Self(store.documents().cluster(cluster))
    }

    /// Those that are in force for these nodes.
    pub fn current<'a>(&self, nodes: impl Iterator<Item = &'a NodeRecord>) -> Result<Vec<Silence>, StoreError> {
        let silences: Vec<Silence> = self.0.json(DOCUMENT)?.unwrap_or_default();
        Ok(nodes.flat_map(|node| silences.iter().filter(move |silence| silence.holds_for(node))).cloned().collect())
    }

    /// Also drops those that have ended. `nodes` are all nodes of the cluster.
    pub fn change(&self, nodes: &[NodeRecord], mut change: impl FnMut(&mut Vec<Silence>)) -> Result<(), StoreError> {
        self.0.update_json(DOCUMENT, |silences: &mut Vec<Silence>| {
            silences.retain(|silence| nodes.iter().any(|node| silence.holds_for(node)));
            change(silences);
        })
    }
}

impl Silence {
    pub fn key(&self) -> (&NodeName, &str) {
        (&self.node, &self.condition)
    }

    fn holds_for(&self, node: &NodeRecord) -> bool {
        node.name == self.node
            && node.machine.as_ref().is_some_and(|id| id.as_str() == self.machine)
            && self.until.is_none_or(|until| Timestamp::now() < until)
    }

    /// A silence is listed also without its fault, so that it is not forgotten.
    pub(super) fn apply(&self, conditions: &mut Vec<Condition>) {
        let (kind, name) = super::join(&self.condition, &self.node);
        let silenced = |cause: &str| {
            let condition = muster_types::shell::quote(&self.condition);
            Condition::new(kind, &name, HealthState::Inactive, format!("silenced ({}): {cause}", self.reason))
                .with_remedy(format!("`muster node silence {} {condition} --remove` ends the silence", self.node))
                .with_deadline(self.until)
        };
        match conditions.iter_mut().find(|condition| condition.key() == (kind, &name)) {
            Some(condition) if condition.state > self.state => {}
            Some(condition) => *condition = silenced(&condition.cause),
            None => conditions.push(silenced("it is not reported at present")),
        }
    }
}
