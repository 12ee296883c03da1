//! Defines the clocks of an engine, which tests replace.

use std::time::Duration;

use muster_types::Timestamp;

/// The clocks by which a holder checks how much time is left of its lease.
pub trait Clock: Send + Sync {
    /// Time since boot, including suspend, so that a process notices that its lease has expired after it or its machine was
    /// suspended. Cannot be set. `None` if it cannot be read.
    fn since_boot(&self) -> Option<Duration>;

    /// The wall clock, by which other machines determine that a lease has expired.
    fn now(&self) -> Timestamp;
}

/// This machine's clocks.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn since_boot(&self) -> Option<Duration> {
        muster_sys::clock::since_boot().ok()
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}
