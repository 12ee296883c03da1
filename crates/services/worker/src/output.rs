//! Buffers the output of running tasks and sends it to the task queue.

use std::collections::BTreeMap;

use muster_executor::Sink;
use muster_task::{OutputChunk, RunId};
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

/// When this much is buffered, programs wait until the task queue has accepted some of it.
const BYTES_MAX: usize = 4 << 20;
/// Maximum size of one message.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Consecutive chunks are merged up to this size, because containers deliver their output line by line.
const CHUNK_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    pub(crate) filled: Notify,
    /// Signals that the task queue has all output of a run.
    arrived: Condvar,
}

#[derive(Default)]
struct State {
    /// Whether output is being sent. Without a lease it is discarded.
    is_open: bool,
    chunks: Vec<OutputChunk>,
    /// Total size of `chunks`.
    bytes: usize,
    /// Number of chunks per run that the task queue has not accepted yet, including those being sent.
    missing: BTreeMap<RunId, usize>,
}

impl Outbox {
    pub(crate) fn open(&self) {
        self.state.lock().is_open = true;
    }

    /// Discards the buffered output and accepts no more.
    pub(crate) fn close(&self) {
        *self.state.lock() = State::default();
        self.arrived.notify_all();
    }

    /// The oldest chunks that fit into one message; at least one if there is any.
    pub(crate) fn next_message(&self) -> Vec<OutputChunk> {
        let mut state = self.state.lock();
        let mut bytes = 0;
        let fitting = state.chunks.iter().take_while(|chunk| {
            bytes += chunk.data.0.len();
            bytes <= MESSAGE_BYTES_MAX
        });
        let count = fitting.count().max(1).min(state.chunks.len());
        let message: Vec<OutputChunk> = state.chunks.drain(..count).collect();
        state.bytes -= size(&message);
        message
    }

    pub(crate) fn put_back(&self, mut chunks: Vec<OutputChunk>) {
        let mut state = self.state.lock();
        state.bytes += size(&chunks);
        chunks.append(&mut state.chunks);
        state.chunks = chunks;
    }

    /// Marks chunks as done: the task queue has accepted them, or never will.
    pub(crate) fn settle(&self, chunks: &[OutputChunk]) {
        let mut state = self.state.lock();
        for chunk in chunks {
            if let Some(count) = state.missing.get_mut(&chunk.run) {
                *count -= 1;
                if *count == 0 {
                    state.missing.remove(&chunk.run);
                    self.arrived.notify_all();
                }
            }
        }
    }

    /// Waits until the task queue has all output of this run, so that it is complete when the run is reported as ended.
    pub(crate) fn until_arrived(&self, run: RunId) {
        self.arrived.wait_while(&mut self.state.lock(), |state| state.missing.contains_key(&run));
    }
}

impl Sink for Outbox {
    fn has_room(&self) -> bool {
        self.state.lock().bytes < BYTES_MAX
    }

    fn take(&self, chunk: OutputChunk) {
        let mut state = self.state.lock();
        if !state.is_open {
            return;
        }
        state.bytes += chunk.data.0.len();
        match state.chunks.last_mut().filter(|last| is_followed(last, &chunk)) {
            Some(last) => last.data.0.extend_from_slice(&chunk.data.0),
            None => {
                *state.missing.entry(chunk.run).or_default() += 1;
                state.chunks.push(chunk);
            }
        }
        self.filled.notify_one();
    }
}

fn size(chunks: &[OutputChunk]) -> usize {
    chunks.iter().map(|chunk| chunk.data.0.len()).sum()
}

fn is_followed(last: &OutputChunk, next: &OutputChunk) -> bool {
    let length = last.data.0.len();
    let goes_on = (last.run, last.stream, last.offset + length as u64) == (next.run, next.stream, next.offset);
    goes_on && length + next.data.0.len() <= CHUNK_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use muster_task::{Output, Stream, TaskId};

    use super::*;

    #[test]
    fn lines_travel_together_and_room_is_counted() {
        let (outbox, run) = (Outbox::default(), RunId { task: TaskId(1), item: 0, attempt: 1 });
        outbox.open();
        for index in 0..100_000 {
            let data = Output(vec![b'x'; 64]);
            outbox.take(OutputChunk { run, stream: Stream::Stdout, offset: index * 64, data });
        }
        assert!(!outbox.has_room());
        let mut bytes = 0;
        loop {
            let message = outbox.next_message();
            if message.is_empty() {
                break;
            }
            assert!(message.len() <= 16 && message[0].offset == bytes);
            bytes += size(&message) as u64;
            outbox.settle(&message);
        }
        assert!(bytes == 6_400_000 && outbox.has_room());
        // All of it has arrived, so this does not wait.
        outbox.until_arrived(run);
    }
}
