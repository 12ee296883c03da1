//! Drives the state machine of [`muster_plan::rollout`]: passes it the events of the nodes, and carries out its orders.
//!
//! The task of each node tells what has happened, and waits for its next order. See `docs/decisions/0111-rollouts.md`.

pub(crate) mod turns;

use std::collections::BTreeMap;

use muster_api::TouchedUnits;
use muster_plan::rollout::{Event, Order, Rollout, Stage};
use muster_types::NodeName;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::planning::rollout::{GuardedChange, RolloutPlan};

/// Gives services their new programs after the last batch. An error stops the rollout.
#[async_trait::async_trait]
pub trait ServiceUpdates: Send + Sync {
    async fn apply(&self) -> Result<(), String>;
}

/// The default stands for a run without an edit.
#[derive(Default)]
pub(crate) struct Driver {
    pub(crate) plan: RolloutPlan,
    pub(crate) machine: Mutex<Rollout>,
    stage: watch::Sender<Stage>,
    /// The tasks that wait for an order.
    waiting: Mutex<BTreeMap<NodeName, oneshot::Sender<Order>>>,
    /// The nodes that are checked again at the end, with their units when they passed.
    pub(crate) units: Mutex<BTreeMap<NodeName, TouchedUnits>>,
    /// Why nodes have failed after the last batch.
    pub(crate) late_failures: Mutex<BTreeMap<NodeName, String>>,
}

impl Driver {
    pub(crate) fn new(plan: RolloutPlan) -> Self {
        Self { machine: Mutex::new(Rollout::new(plan.rules())), plan, ..Self::default() }
    }

    /// The node at which the rollout has stopped.
    pub(crate) fn failed(&self) -> Option<NodeName> {
        self.read(|machine| machine.stopped_at().cloned())
    }

    /// The node's change, until it has become ready with it.
    pub(crate) fn due(&self, node: &NodeName) -> Option<&GuardedChange> {
        self.plan.edits.get(node).filter(|_| self.read(|machine| machine.is_due(node)))
    }

    pub(crate) fn read<T>(&self, question: impl FnOnce(&Rollout) -> T) -> T {
        question(&self.machine.lock())
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Rollout) -> T) -> T {
        let mut machine = self.machine.lock();
        let result = change(&mut machine);
        if *self.stage.borrow() != *machine.stage() {
            self.stage.send_replace(machine.stage().clone());
        }
        result
    }

    /// Returns the order that the node gets at once, and passes those for other nodes to their tasks.
    pub(crate) fn tell(&self, node: &NodeName, event: Event) -> Option<Order> {
        let mut own = None;
        for (addressee, order) in self.update(|machine| machine.handle(node, event)) {
            if addressee == *node {
                own.get_or_insert(order);
            } else if let Some(task) = self.waiting.lock().remove(&addressee) {
                // The task may have failed while it waited.
                task.send(order).ok();
            }
        }
        own
    }

    /// For an event that always gets an answer. Can be cancelled.
    pub(crate) async fn ask(&self, node: &NodeName, event: Event) -> Order {
        let (task, answer) = oneshot::channel();
        self.waiting.lock().insert(node.clone(), task);
        match self.tell(node, event) {
            Some(order) => order,
            None => answer.await.expect("only the node's own task replaces its sender"),
        }
    }

    pub(crate) async fn wait_for_stage(&self, is_reached: impl Fn(&Stage) -> bool) -> Stage {
        let mut stages = self.stage.subscribe();
        let stage = stages.wait_for(|stage| is_reached(stage)).await;
        stage.expect("the driver has the sender").clone()
    }
}
