//! Remembers the results of the last health checks, which are part of the node's status.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use muster_api::{CheckEvent, CheckState, HealthReport, check_text};
use muster_types::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::resources::memory_kills::MemoryKills;

/// A check without any result after this time counts as unknown when its owner gives up.
const ANSWER_LONGEST: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct LastHealth {
    report: Mutex<Option<HealthReport>>,
    memory_kills: MemoryKills,
    /// Their count when the checks last passed, or when the agent started.
    harmless_kills: AtomicU64,
}

impl LastHealth {
    pub(crate) fn new(memory_kills: MemoryKills) -> Self {
        Self { report: Mutex::default(), harmless_kills: memory_kills.count().into(), memory_kills }
    }

    pub(crate) fn report(&self) -> Option<HealthReport> {
        self.report.lock().clone()
    }

    /// Adds what has happened to the node since its checks last passed.
    pub(super) fn explain(&self, reason: String) -> String {
        self.memory_kills.explain(self.harmless_kills.load(Ordering::Relaxed), reason)
    }

    fn keep(&self, failing: Vec<String>) {
        if failing.is_empty() {
            self.harmless_kills.store(self.memory_kills.count(), Ordering::Relaxed);
        }
        let mut last = self.report.lock();
        *last = Some(HealthReport::after(last.take(), Timestamp::now(), failing));
    }
}

/// The results of the checks in one request.
pub(super) struct Outcomes {
    begun: Instant,
    /// Descriptions of the checks.
    names: Vec<String>,
    /// By index: why the check does not pass; `None` if it has passed.
    reasons: Mutex<BTreeMap<usize, Option<String>>>,
}

impl Outcomes {
    pub(super) fn new(names: Vec<String>) -> Self {
        Self { begun: Instant::now(), names, reasons: Mutex::default() }
    }

    pub(super) fn take(&self, event: &CheckEvent) {
        let reason = (event.state != CheckState::Passed).then(|| event.reason.clone().unwrap_or_default());
        self.reasons.lock().insert(event.index, reason);
    }

    /// Stores nothing if the checks were cancelled before any of them had a result.
    pub(super) fn keep(&self, seen: &LastHealth) {
        let reasons = self.reasons.lock();
        let waited = self.begun.elapsed();
        let failing = self.names.iter().enumerate().filter_map(|(index, name)| match reasons.get(&index) {
            Some(reason) => reason.as_ref().map(|reason| format!("{name}: {reason}")),
            None if waited >= ANSWER_LONGEST => Some(check_text::without_result(name, waited)),
            None => None,
        });
        let failing: Vec<String> = failing.collect();
        if !failing.is_empty() || (!self.names.is_empty() && reasons.len() == self.names.len()) {
            seen.keep(failing);
        }
    }
}
