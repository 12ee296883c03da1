//! Changes nodes in batches; when one fails, the remaining ones are not changed.

use muster_plan::{Action, Policy, Verb};
use muster_types::NodeName;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Limits how many existing nodes are changed at once.
pub(crate) struct Rolling {
    /// `None`: all at once.
    turns: Option<Semaphore>,
    failed: Mutex<Option<NodeName>>,
}

/// Held while a node is changed.
pub(crate) type Turn<'a> = Option<SemaphorePermit<'a>>;

impl Rolling {
    pub(crate) fn new(policy: &Policy, nodes: usize) -> Self {
        let turns = policy.batch.map(|batch| Semaphore::new(batch.of(nodes)));
        Self { turns, failed: Mutex::new(None) }
    }

    /// Waits until the node may be changed. If another one has failed before, returns that as an error. New nodes do not
    /// wait, since creating them does not reduce capacity.
    pub(crate) async fn turn(&self, action: &Action) -> Result<Turn<'_>, NodeName> {
        let Some(turns) = self.turns.as_ref().filter(|_| is_change(action)) else { return Ok(None) };
        // The semaphore is never closed.
        let turn = turns.acquire().await.ok();
        match self.failed.lock().clone() {
            Some(failed) => Err(failed),
            None => Ok(turn),
        }
    }

    pub(crate) fn fail(&self, action: &Action) {
        if is_change(action) {
            self.failed.lock().get_or_insert_with(|| action.node.clone());
        }
    }
}

fn is_change(action: &Action) -> bool {
    matches!(action.verb, Verb::Configure | Verb::Replace) && !action.follows
}
