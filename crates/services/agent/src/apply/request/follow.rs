//! Streams the progress and output of a node's configuration to a client, until it is finished.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::{ApplyEvent, ConfigPhase, StepOutcome};
use muster_stdx::{OnError, Supervisor};
use tokio::sync::mpsc;

use crate::apply::log::{Logs, Reader};
use crate::apply::progress::{EVENTS_MAX, Run, Slot, milliseconds};

/// Events are created on demand from the state of the run and its log files, so a slow client needs no extra memory.
pub(super) fn follow(run: &Arc<Run>, logs: &Logs, supervisor: &Supervisor) -> mpsc::Receiver<ApplyEvent> {
    let (sender, receiver) = mpsc::channel(EVENTS_MAX);
    let mut follower = Follower {
        run: Arc::clone(run),
        logs: logs.clone(),
        step: 0,
        unreported: BTreeSet::new(),
        known: 0,
        begun: None,
        warnings: 0,
    };
    supervisor.spawn("apply stream", OnError::Log, async move { follower.stream(sender).await });
    receiver
}

struct Follower {
    run: Arc<Run>,
    logs: Logs,
    step: usize,
    /// The steps whose end has not been sent, among the first `known` ones.
    unreported: BTreeSet<usize>,
    known: usize,
    /// The log of the current step, once its start has been reported.
    begun: Option<Reader>,
    warnings: usize,
}

enum Next {
    Event(ApplyEvent),
    Wait,
}

impl Follower {
    async fn stream(&mut self, sender: mpsc::Sender<ApplyEvent>) -> std::io::Result<()> {
        let mut changes = self.run.changes();
        loop {
            changes.mark_unchanged();
            match self.next()? {
                Next::Event(event) => {
                    let last = matches!(event, ApplyEvent::Finished { .. });
                    if sender.send(event).await.is_err() || last {
                        return Ok(());
                    }
                }
                Next::Wait => tokio::select! {
                    // Cancelling this wait is safe: the client is gone.
                    changed = changes.changed() => if changed.is_err() { return Ok(()) },
                    // Cancelling this wait is safe: it is repeated.
                    () = sender.closed() => return Ok(()),
                },
            }
        }
    }

    /// The next event to send.
    fn next(&mut self) -> std::io::Result<Next> {
        let state = self.run.lock();
        if let Some(message) = state.warnings.get(self.warnings) {
            self.warnings += 1;
            return Ok(Next::Event(ApplyEvent::Warning { message: message.clone() }));
        }
        let total = state.slots.len();
        self.unreported.extend(self.known..total);
        self.known = total;
        // A step may wait for a later one, or be left out after a failure.
        let has_begun = |index: &usize| state.slots[*index].outcome != StepOutcome::Pending;
        if self.begun.is_none() || !has_begun(&self.step) {
            self.begun = None;
            let Some(next) = self.unreported.iter().copied().find(has_begun) else {
                return Ok(self.finished(state.finished, total));
            };
            self.step = next;
        }
        let slot = state.slots[self.step].clone();
        drop(state);
        if slot.started && self.begun.is_none() {
            self.begun = Some(self.logs.reader(&slot.id));
            let timeout_ms = slot.timeout.map(milliseconds);
            return Ok(Next::Event(ApplyEvent::Started { step: slot.id, index: self.step, total, timeout_ms }));
        }
        if let Some(reader) = &mut self.begun
            && let Some(line) = reader.next(Some(slot.written))?
        {
            return Ok(Next::Event(ApplyEvent::Output { step: slot.id, stream: line.stream, text: line.text }));
        }
        if slot.outcome == StepOutcome::Running {
            return Ok(Next::Wait);
        }
        self.unreported.remove(&self.step);
        self.begun = None;
        Ok(Next::Event(ended(slot)))
    }

    fn finished(&self, finished: Option<(ConfigPhase, usize)>, total: usize) -> Next {
        match finished {
            Some((phase, changed)) => {
                let hash = self.run.hash().to_owned();
                Next::Event(ApplyEvent::Finished { hash, phase, changed, total })
            }
            None => Next::Wait,
        }
    }
}

fn ended(slot: Slot) -> ApplyEvent {
    match slot.outcome {
        StepOutcome::Failed => ApplyEvent::Failed {
            step: slot.id,
            exit_code: slot.exit_code,
            message: slot.detail.unwrap_or_default(),
            log: slot.last_lines,
        },
        outcome => ApplyEvent::Done { step: slot.id, outcome, duration_ms: slot.duration_ms.unwrap_or(0) },
    }
}
