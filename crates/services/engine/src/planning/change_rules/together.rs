//! Lets the nodes that must change together wait for each other in a run.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::NodeName;
use parking_lot::Mutex;
use tokio::sync::Barrier;

use crate::run::fault::Fault;

/// Existing nodes, perhaps of several groups, that no rollout may separate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Together {
    pub(crate) nodes: BTreeSet<NodeName>,
    /// The recipes that ask for it.
    pub(crate) recipes: BTreeSet<String>,
    /// Whether all nodes get their files before any of them reloads.
    pub(crate) files_first: bool,
}

/// The state of one set in a run.
pub(crate) struct JointChange {
    pub(super) set: Together,
    barrier: Barrier,
    failures: Mutex<BTreeMap<NodeName, Fault>>,
}

impl JointChange {
    pub(crate) fn new(set: Together) -> Self {
        Self { barrier: Barrier::new(set.nodes.len()), set, failures: Mutex::default() }
    }

    /// Waits until all nodes have ended a phase. Returns the failure for the others if one has failed.
    pub(super) async fn end_phase(&self, node: &NodeName, failure: Option<&Fault>) -> Option<Fault> {
        self.failures.lock().extend(failure.map(|fault| (node.clone(), fault.clone())));
        self.barrier.wait().await;
        let of_other = self.failures.lock().first_key_value().map(|(other, fault)| {
            let reason = format!("it must change together with {other}, which cannot: {}", fault.reason);
            Fault { is_untouched: true, ..Fault::new(reason, fault.hint.clone()) }
        });

        // No node may add a failure of the next phase before all have read those of this one.
        self.barrier.wait().await;
        of_other
    }
}
