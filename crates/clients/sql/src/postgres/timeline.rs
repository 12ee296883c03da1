//! Remembers the newest timeline of the database. Each promotion raises it, so a server with an older one is a former primary.

use std::path::PathBuf;

use parking_lot::Mutex;
use tokio_postgres::{Client, Error};

use super::pooler::value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timeline {
    /// The same for a server and all its physical copies.
    system: Option<i64>,
    pub(super) number: u32,
}

#[derive(Default)]
pub(super) struct NewestTimeline {
    seen: Mutex<Option<Timeline>>,
    /// Shared with the other processes of this machine.
    file: Option<PathBuf>,
}

impl Timeline {
    /// `None` on a replica, and on servers that refuse the functions of the WAL.
    pub(super) async fn read(client: &Client) -> Result<Option<Self>, Error> {
        let optional = |result: Result<Option<String>, Error>| {
            result.or_else(|error| if error.as_db_error().is_some() { Ok(None) } else { Err(error) })
        };
        let (number, system) = tokio::join!(
            value(client, "SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"),
            value(client, "SELECT system_identifier FROM pg_control_system()")
        );
        let system = optional(system)?.and_then(|text| text.parse().ok());
        Ok(optional(number)?.and_then(|text| u32::from_str_radix(&text, 16).ok()).map(|number| Self { system, number }))
    }

    pub(super) fn precedes(self, other: Self) -> bool {
        self.system.is_some() && self.system == other.system && self.number < other.number
    }
}

impl NewestTimeline {
    pub(super) fn in_file(file: PathBuf) -> Self {
        Self { seen: Mutex::default(), file: Some(file) }
    }

    pub(super) fn is_after(&self, timeline: Option<Timeline>) -> bool {
        timeline.zip(*self.seen.lock()).is_some_and(|(timeline, newest)| timeline.precedes(newest))
    }

    /// Fails for a former primary.
    pub(super) fn check(&self, timeline: Option<Timeline>) -> Result<(), String> {
        let Some(timeline) = timeline else { return Ok(()) };
        let mut known = [*self.seen.lock(), self.noted()].into_iter().flatten();
        let Some(newest) = known.find(|newest| timeline.precedes(*newest)) else { return Ok(()) };
        let file = self.file.as_ref().map(|file| format!("delete {} and ", file.display())).unwrap_or_default();
        Err(format!(
            "it is a former primary: it has timeline {}, and a replica was promoted to {} (to return to it on purpose, {file}restart Muster)",
            timeline.number, newest.number
        ))
    }

    pub(super) fn note(&self, timeline: Option<Timeline>) {
        let Some(Timeline { system: Some(system), number }) = timeline.filter(|_| self.check(timeline).is_ok()) else {
            return;
        };
        *self.seen.lock() = timeline;
        if let Some(file) = self.file.as_ref().filter(|_| self.noted() != timeline) {
            // Without the file, this process still knows it.
            muster_stdx::write_atomic(file, format!("{system} {number}").as_bytes(), 0o600).ok();
        }
    }

    fn noted(&self) -> Option<Timeline> {
        let text = fs_err::read_to_string(self.file.as_ref()?).ok()?;
        let (system, number) = text.split_once(' ')?;
        Some(Timeline { system: system.parse().ok(), number: number.parse().ok()? })
    }
}

/// Takes two results of `Server::timeline`, and returns at least 1. Numbers that are skipped after a loss grow with it,
/// because the next promotion may lose the skip itself.
pub fn promotions_between(earlier: &str, later: &str) -> u32 {
    let number = |text: &str| u32::from_str_radix(text.get(..8)?, 16).ok();
    number(later).zip(number(earlier)).map_or(1, |(later, earlier)| later.saturating_sub(earlier).max(1))
}
