//! Lets the tasks of a run wait for the turns that the state machine of `muster_plan` gives them.

use std::collections::BTreeMap;

use muster_plan::{Ticket, Turn, TurnRules, Turns};
use muster_types::NodeName;
use parking_lot::Mutex;
use tokio::sync::oneshot;

pub(crate) struct SharedTurns(Mutex<State>);

struct State {
    turns: Turns,
    waiting: BTreeMap<Ticket, oneshot::Sender<()>>,
}

/// Ends the turn when it is dropped.
pub(crate) struct TurnGuard<'a> {
    shared: &'a SharedTurns,
    turn: Turn,
    ticket: Ticket,
}

impl SharedTurns {
    pub(crate) fn new(rules: TurnRules) -> Self {
        Self(Mutex::new(State { turns: Turns::new(rules), waiting: BTreeMap::new() }))
    }

    pub(crate) fn read<T>(&self, question: impl FnOnce(&Turns) -> T) -> T {
        question(&self.0.lock().turns)
    }

    pub(crate) fn update(&self, event: impl FnOnce(&mut Turns)) {
        let mut state = self.0.lock();
        event(&mut state.turns);
        state.wake();
    }

    /// Can be cancelled.
    pub(crate) async fn take(&self, turn: Turn) -> TurnGuard<'_> {
        let (sender, mut begun) = oneshot::channel();
        let guard = TurnGuard { shared: self, ticket: self.0.lock().ask(turn.clone(), sender), turn };
        // Most turns begin at once, and must not make the task yield.
        if begun.try_recv().is_err() {
            // Only the guard drops the sender unused.
            begun.await.ok();
        }
        guard
    }
}

impl State {
    fn ask(&mut self, turn: Turn, sender: oneshot::Sender<()>) -> Ticket {
        let ticket = self.turns.ask(turn);
        self.waiting.insert(ticket, sender);
        self.wake();
        ticket
    }

    fn wake(&mut self) {
        for sender in self.turns.advance().iter().filter_map(|ticket| self.waiting.remove(ticket)) {
            // Its task may just have been cancelled.
            sender.send(()).ok();
        }
    }
}

impl TurnGuard<'_> {
    /// The node that has failed in an earlier turn.
    pub(crate) fn failure(&self) -> Option<NodeName> {
        self.shared.read(|turns| turns.failure(&self.turn).cloned())
    }

    pub(crate) fn fail(&self, node: &NodeName) {
        self.shared.update(|turns| turns.fail(self.turn.clone(), node));
    }

    pub(crate) fn pass(&self) {
        self.shared.update(|turns| turns.pass(self.turn.clone()));
    }
}

impl Drop for TurnGuard<'_> {
    fn drop(&mut self) {
        self.shared.0.lock().waiting.remove(&self.ticket);
        self.shared.update(|turns| turns.end(&self.turn, self.ticket));
    }
}
