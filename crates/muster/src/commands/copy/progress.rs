//! Counts what a copy has transferred, and reports it while the copy runs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_console::output::Printer;
use muster_console::output::table::{bytes, duration};
use muster_distribution::Status;
use muster_storage::Counts;
use parking_lot::Mutex;

/// Machines report once a second.
const FIRST_AFTER: Duration = Duration::from_millis(1500);
const THEN_EVERY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Progress(Mutex<State>);

#[derive(Default)]
struct State {
    /// Zero while the copy is being prepared.
    transfers: usize,
    done: usize,
    /// The size of each transfer, if it is known in advance.
    size: Option<u64>,
    arrived: HashMap<String, u64>,
    /// While files are copied between storage systems.
    storage: Option<Arc<muster_storage::Progress>>,
}

impl Progress {
    pub(super) fn expect(&self, transfers: usize, size: Option<u64>) {
        let mut state = self.0.lock();
        state.transfers += transfers;
        state.size = size;
    }

    /// Sets the bytes that have arrived so far in a transfer.
    pub(super) fn arrived(&self, transfer: &str, bytes: u64) {
        let mut state = self.0.lock();
        let bytes = bytes.min(state.size.unwrap_or(u64::MAX));
        state.arrived.insert(transfer.to_owned(), bytes);
    }

    pub(super) fn done(&self, transfer: &str, bytes: u64) {
        self.arrived(transfer, bytes);
        self.0.lock().done += 1;
    }

    pub(super) fn follow(&self, status: &Status) {
        let arrived = status.nodes.iter().enumerate().map(|(node, (bytes, _))| (node.to_string(), *bytes)).collect();
        let done = status.nodes.iter().filter(|(_, is_done)| *is_done).count();
        *self.0.lock() = State { transfers: status.nodes.len(), done, size: status.bytes, arrived, storage: None };
    }

    pub(super) fn follow_storage(&self, storage: Option<Arc<muster_storage::Progress>>) {
        self.0.lock().storage = storage;
    }

    pub(super) fn line(&self) -> String {
        let State { transfers, done, size, arrived, storage } = &*self.0.lock();
        let total = size.map(|size| format!(" of {}", bytes(size * *transfers as u64))).unwrap_or_default();
        match storage {
            Some(storage) => describe(&storage.counts()),
            None if *transfers == 0 => "reading the files".to_owned(),
            None => format!("copying: {}{total}; {done} of {transfers} machines done", bytes(arrived.values().sum())),
        }
    }
}

/// The progress of a copy between storage systems.
pub(crate) fn describe(counts: &Counts) -> String {
    let Counts { files, files_total, bytes: done, bytes_total, waiting_for } = counts;
    let waiting = waiting_for.as_ref().map(|error| format!("; trying again after: {error}")).unwrap_or_default();
    match files_total {
        0 => format!("listing the files{waiting}"),
        _ => format!("{} of {}, {files} of {files_total} files{waiting}", bytes(*done), bytes(*bytes_total)),
    }
}

/// Prints the current line from time to time, until the work has ended.
pub(crate) async fn show_while<T>(work: impl Future<Output = T>, line: impl Fn() -> String, printer: &Printer) -> T {
    let (started, mut work, mut pause) = (Instant::now(), std::pin::pin!(work), FIRST_AFTER);
    loop {
        if let Ok(result) = tokio::time::timeout(pause, &mut work).await {
            return result;
        }
        if printer.is_text() {
            printer.note(&format!("{:>7}  {}", duration(started.elapsed().as_millis()), line()));
        }
        pause = THEN_EVERY.min(started.elapsed());
    }
}
