//! Timers of the state machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Time;
use crate::output::{Operation, QueryId, StreamId};

#[derive(Debug, Clone)]
pub(super) enum Timer {
    Probe,
    /// There was no direct response to a probe.
    ProbeTimeout(u32),
    ProbeEnd(u32),
    /// A ping on behalf of another member was not answered.
    Relayed(u32),
    Suspicion(Arc<str>),
    Gossip,
    Fresh,
    PushPull,
    SecondSync,
    Settle,
    JoinPeriod,
    /// Events may be missing.
    Repair,
    Stream(StreamId),
    Reap,
    Reconnect,
    QueueCheck,
    /// The deadline of a query of this member.
    Query(QueryId),
    /// The deadline of a query of another member.
    Answering(QueryId),
    BroadcastDone(Operation),
    Leave(LeaveStep),
    Coalesce,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LeaveStep {
    /// Members know that this one wants to leave, or the time for that is over.
    Intended,
    /// Members know that this one is gone.
    Announced,
    /// Remaining messages have been sent.
    Done,
}

/// An active timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Armed(Time, u64);

/// A timer for something that is already over does nothing when it fires. Frequent ones are cancelled to avoid wake-ups.
#[derive(Debug, Default)]
pub(super) struct Timers {
    armed: BTreeMap<Armed, Timer>,
    count: u64,
}

impl Timers {
    pub(super) fn arm(&mut self, at: Time, timer: Timer) -> Armed {
        let armed = Armed(at, self.count);
        self.armed.insert(armed, timer);
        self.count += 1;
        armed
    }

    pub(super) fn disarm(&mut self, armed: Armed) {
        self.armed.remove(&armed);
    }

    pub(super) fn next(&self) -> Option<Time> {
        self.armed.first_key_value().map(|(armed, _)| armed.0)
    }

    pub(super) fn due(&mut self, now: Time) -> Option<Timer> {
        if self.next()? <= now { self.armed.pop_first().map(|(_, timer)| timer) } else { None }
    }

    pub(super) fn clear(&mut self) {
        self.armed.clear();
    }
}
