//! Caches the ids of an infrastructure's nodes, since every rendering needs some of them.

use std::collections::{BTreeMap, HashMap};

use muster_engine::compile::node_id;
use muster_types::NodeName;
use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct Ids {
    infra_id: String,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    ids: BTreeMap<NodeName, String>,
    names: HashMap<String, NodeName>,
}

impl Ids {
    pub(crate) fn new(infra_id: &str) -> Self {
        Self { infra_id: infra_id.to_owned(), known: Mutex::default() }
    }

    pub(crate) fn of(&self, node: &NodeName) -> String {
        let mut known = self.known.lock();
        if let Some(id) = known.ids.get(node) {
            return id.clone();
        }
        let id = node_id(&self.infra_id, node);
        known.ids.insert(node.clone(), id.clone());
        known.names.insert(id.clone(), node.clone());
        id
    }

    /// The node with an id that was returned by `of`.
    pub(crate) fn node(&self, id: &str) -> Option<NodeName> {
        self.known.lock().names.get(id).cloned()
    }
}
