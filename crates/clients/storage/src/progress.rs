//! Counts what a transfer has done, for those who watch it.

use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TransferCounts")]
pub struct Counts {
    /// Files that are complete at the target, including those that were there before.
    pub files: u64,
    /// Zero until the sources are listed.
    pub files_total: u64,
    /// Of these files, and what has arrived of others.
    pub bytes: u64,
    pub bytes_total: u64,
    /// The error after which a request is being repeated.
    pub waiting_for: Option<String>,
}

#[derive(Debug, Default)]
pub struct Progress(Mutex<Counts>);

/// Counts a download that is collected before it is copied. The copy counts the bytes again, so they are taken back when this is
/// dropped.
pub(crate) struct Arriving<'a> {
    progress: &'a Progress,
    bytes: u64,
}

impl Arriving<'_> {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
        self.progress.update(|counts| counts.bytes += bytes);
    }
}

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        self.progress.update(|counts| counts.bytes = counts.bytes.saturating_sub(self.bytes));
    }
}

impl Progress {
    pub(crate) fn arriving(&self) -> Arriving<'_> {
        Arriving { progress: self, bytes: 0 }
    }

    pub fn counts(&self) -> Counts {
        self.0.lock().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.0.lock());
    }
}
