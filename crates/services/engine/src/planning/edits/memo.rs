//! Computes each edit once, although the planner compares a node again whenever another one has to be replaced.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_cloudinit::Document;
use muster_cloudinit::edit::NodeEdit;
use muster_store::NodeRecord;
use muster_types::NodeName;
use parking_lot::Mutex;

use crate::stored;

/// The edits of one plan, by their nodes and the hashes of their next documents.
#[derive(Default)]
pub(crate) struct EditMemo(Mutex<BTreeMap<(NodeName, String), Arc<NodeEdit>>>);

impl EditMemo {
    /// The edit from the recorded document.
    pub(crate) fn edit(&self, record: &NodeRecord, next: &Document) -> Arc<NodeEdit> {
        let mut edits = self.0.lock();
        let entry = edits.entry((record.name.clone(), next.hash().to_owned()));
        Arc::clone(entry.or_insert_with(|| Arc::new(NodeEdit::between(stored::applied(record), next))))
    }
}
