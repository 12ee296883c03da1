//! Captures the output of a run: keeps its beginning, its end and its order, and forwards all of it if the run takes long or
//! writes much.

use std::time::{Duration, Instant};

use muster_task::{Output, OutputChunk, RunId, Stream};
use parking_lot::Mutex;

/// The output of shorter runs is reported only when they end.
pub(crate) const LIVE_AFTER: Duration = Duration::from_millis(500);
/// How much of the end of a long stream is kept.
const END_BYTES: usize = 4096;
/// With more changes between the streams, the order of the older half becomes coarser.
const MARKS_MAX: usize = 1024;

/// Receives output while it is written.
pub trait Sink: Send + Sync {
    /// Whether a chunk can be accepted now. If not, the writing program has to wait.
    fn has_room(&self) -> bool;

    fn take(&self, chunk: OutputChunk);
}

/// Discards live output.
pub(crate) struct Quiet;

impl Sink for Quiet {
    fn has_room(&self) -> bool {
        true
    }

    fn take(&self, _: OutputChunk) {}
}

/// The order in which the lines of both streams were read; see `RunDetails::order`.
#[derive(Default)]
pub(crate) struct Order {
    /// Where the last whole line of each stream ends.
    line_ends: [u64; 2],
    pub(crate) marks: Vec<[u64; 2]>,
}

impl Order {
    fn note_line(&mut self, stream: Stream, end: u64) {
        if stream == Stream::Stdout && self.line_ends[1] > self.marks.last().map_or(0, |mark| mark[1]) {
            if self.marks.len() == MARKS_MAX {
                let newer = self.marks.split_off(MARKS_MAX / 2);
                self.marks = self.marks.iter().copied().step_by(2).chain(newer).collect();
            }
            self.marks.push(self.line_ends);
        }
        self.line_ends[stream as usize] = end;
    }
}

/// Collects one stream of one run.
pub(crate) struct Collector<'a> {
    run: RunId,
    stream: Stream,
    sink: &'a dyn Sink,
    kept_max: usize,
    live_from: Instant,
    pub(crate) kept: Vec<u8>,
    /// Empty unless the stream is longer than what is kept.
    pub(crate) end: Vec<u8>,
    order: Option<&'a Mutex<Order>>,
    pub(crate) total: u64,
    passed_on: u64,
}

impl<'a> Collector<'a> {
    pub(crate) fn new(run: RunId, stream: Stream, kept_max: usize, sink: &'a dyn Sink) -> Self {
        let live_from = Instant::now() + LIVE_AFTER;
        Self {
            run,
            stream,
            sink,
            kept_max,
            live_from,
            kept: Vec::new(),
            end: Vec::new(),
            order: None,
            total: 0,
            passed_on: 0,
        }
    }

    /// Both streams of a run share the order.
    pub(crate) fn ordered_by(self, order: &'a Mutex<Order>) -> Self {
        Self { order: Some(order), ..self }
    }

    pub(crate) fn last_bytes(&self) -> &[u8] {
        if self.end.is_empty() { &self.kept } else { &self.end }
    }

    /// Adds a message of the worker.
    pub(crate) fn write_line(&mut self, text: &str) {
        let start = if self.last_bytes().last().is_some_and(|last| *last != b'\n') { "\n" } else { "" };
        self.write(format!("{start}{text}\n").as_bytes());
    }

    pub(crate) fn has_room(&self) -> bool {
        self.sink.has_room()
    }

    pub(crate) fn write(&mut self, data: &[u8]) {
        if let Some(order) = self.order
            && let Some(at) = data.iter().rposition(|byte| *byte == b'\n')
        {
            order.lock().note_line(self.stream, self.total + at as u64 + 1);
        }
        let room = self.kept_max - self.kept.len();
        let fits = data.len().min(room);
        if fits < data.len() {
            let wanted = END_BYTES.saturating_sub(data.len());
            let before = self.last_bytes();
            self.end = [&before[before.len().saturating_sub(wanted)..], &data[data.len().saturating_sub(END_BYTES)..]]
                .concat();
        }
        self.kept.extend_from_slice(&data[..fits]);
        self.total += data.len() as u64;
        if fits < data.len() {
            // The limit is reached: from here on all output is forwarded at once, after what was kept so far.
            self.flush();
            self.pass_on(&data[fits..]);
        }
    }

    /// When to call `tick`; `None` if there is nothing to forward.
    pub(crate) fn next_tick(&self) -> Option<Instant> {
        (self.passed_on < self.total).then_some(self.live_from)
    }

    /// Forwards the output of a run that is still active.
    pub(crate) fn tick(&mut self, now: Instant) {
        if now >= self.live_from && self.sink.has_room() {
            self.flush();
        }
    }

    fn flush(&mut self) {
        // The kept part starts at the beginning of the stream.
        let from = usize::try_from(self.passed_on).unwrap_or(usize::MAX);
        if from < self.kept.len() {
            let rest = self.kept[from..].to_owned();
            self.pass_on(&rest);
        }
    }

    fn pass_on(&mut self, data: &[u8]) {
        let (run, stream, offset) = (self.run, self.stream, self.passed_on);
        self.passed_on += data.len() as u64;
        self.sink.take(OutputChunk { run, stream, offset, data: Output(data.to_owned()) });
    }
}

#[cfg(test)]
mod tests {
    use muster_task::TaskId;

    use super::*;

    #[test]
    fn the_order_changes_only_between_lines_and_the_end_is_kept() {
        let order = Mutex::new(Order::default());
        let run = RunId { task: TaskId(1), item: 0, attempt: 1 };
        let mut stdout = Collector::new(run, Stream::Stdout, 4, &Quiet).ordered_by(&order);
        let mut stderr = Collector::new(run, Stream::Stderr, 4, &Quiet).ordered_by(&order);
        stdout.write(b"1\nhalf");
        stderr.write(b"2\n");
        stdout.write(b" a line\n");
        assert_eq!(order.lock().marks, [[2, 2]]);
        assert_eq!((stdout.last_bytes(), stderr.last_bytes()), (&b"1\nhalf a line\n"[..], &b"2\n"[..]));
        for _ in 0..5000 {
            stderr.write(b"e\n");
            stdout.write(b"o\n");
        }
        let marks = &order.lock().marks;
        assert!(marks.len() <= MARKS_MAX && marks.last() == Some(&[stdout.total - 2, stderr.total]));
        assert_eq!(stdout.end.len(), END_BYTES);
    }
}
