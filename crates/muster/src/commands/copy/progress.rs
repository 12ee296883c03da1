//! Counts what a copy has transferred, and reports it while the copy runs.

use std::collections::HashMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use muster_console::output::Printer;
use muster_console::output::table::{bytes, duration};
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

    pub(super) async fn show(&self, printer: &Printer, started: Instant) -> Infallible {
        let note = |text: &str| {
            if printer.is_text() {
                printer.note(&format!("{:>7}  {text}", duration(started.elapsed().as_millis())));
            }
        };
        let is_preparing = || self.0.lock().transfers == 0;
        tokio::time::sleep(FIRST_AFTER).await;
        if is_preparing() {
            note("reading the files");
        }
        while is_preparing() {
            tokio::time::sleep(FIRST_AFTER).await;
        }
        loop {
            note(&self.line());
            tokio::time::sleep(THEN_EVERY).await;
        }
    }

    fn line(&self) -> String {
        let State { transfers, done, size, arrived } = &*self.0.lock();
        let total = size.map(|size| format!(" of {}", bytes(size * *transfers as u64))).unwrap_or_default();
        format!("copying: {}{total}; {done} of {transfers} machines done", bytes(arrived.values().sum()))
    }
}
