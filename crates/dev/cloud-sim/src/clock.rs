//! Clocks that follow the simulated time.

use std::time::Duration;

use muster_engine::Clock;
use muster_types::{SignedDuration, Timestamp};
use tokio::time::Instant;

/// What the wall clock says when a story begins, in seconds since 1970: some day after 2025.
const BEGUN_AT: i64 = 1_800_000_000;

/// The clocks of one machine, both driven by the runtime's time.
#[derive(Clone, Copy)]
pub struct SimClock {
    pub start: Instant,
}

impl Clock for SimClock {
    fn since_boot(&self) -> Option<Duration> {
        Some(self.start.elapsed())
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_second(BEGUN_AT).unwrap() + SignedDuration::try_from(self.start.elapsed()).unwrap()
    }
}
