//! Lets a handle die at a chosen call, as if its process were killed.

use std::future::pending;

use parking_lot::Mutex;
use tokio::sync::watch;

/// Whether a handle dies before or after a call takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Edge {
    /// Before the call took effect.
    Before,
    /// After it took effect, but before it returned.
    After,
}

#[derive(Debug, Default)]
pub(super) struct Life {
    plan: Mutex<Plan>,
    dead: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Plan {
    calls: u64,
    death: Option<(u64, Edge)>,
}

impl Life {
    pub(super) fn die_at(&self, call: u64, edge: Edge) {
        self.plan.lock().death = Some((call, edge));
    }

    pub(super) fn calls(&self) -> u64 {
        self.plan.lock().calls
    }

    pub(super) async fn died(&self) {
        // The sender lives in `self`, so the channel cannot close.
        drop(self.dead.subscribe().wait_for(|dead| *dead).await);
    }

    /// Counts a call; does not return if the handle is dead or dies here.
    pub(super) async fn enter(&self) -> u64 {
        self.hang_if_dead().await;
        let (number, dies) = {
            let mut plan = self.plan.lock();
            plan.calls += 1;
            (plan.calls, plan.death == Some((plan.calls, Edge::Before)))
        };
        if dies {
            self.dead.send_replace(true);
        }
        self.hang_if_dead().await;
        number
    }

    /// Completes a call that has taken effect; does not return if the handle is dead or dies here.
    pub(super) async fn leave(&self, number: u64) {
        let dies = self.plan.lock().death == Some((number, Edge::After));
        if dies {
            self.dead.send_replace(true);
        }
        self.hang_if_dead().await;
    }

    pub(super) async fn hang_if_dead(&self) {
        if *self.dead.borrow() {
            pending::<()>().await;
        }
    }
}
