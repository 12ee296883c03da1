//! Passes on or collects the output of a command on one machine, and creates its result.

use std::sync::Arc;
use std::time::Instant;

use muster_api::LogStream;
use muster_app::document::milliseconds;

use super::output::{Kept, Lines, Piece};
use super::{Delivery, ExecReport, OutputSink};

/// Stdout or stderr of a command.
pub(super) struct Output {
    stream: LogStream,
    lines: Lines,
    kept: Kept,
}

impl Output {
    pub(super) fn new(stream: LogStream) -> Self {
        Self { stream, lines: Lines::default(), kept: Kept::default() }
    }
}

/// The exit code of a command, or why it has none of its own.
pub(super) struct End {
    pub(super) code: i32,
    pub(super) error: Option<String>,
    pub(super) is_gone: bool,
}

/// Passes on or collects the output of one machine.
pub(super) struct Collector {
    /// The name of the node, or of the host as the user wrote it.
    pub(super) name: String,
    pub(super) sink: Arc<dyn OutputSink>,
}

impl Collector {
    pub(super) fn take(&self, bytes: &[u8], output: &mut Output) {
        let delivery = self.sink.delivery();
        if matches!(delivery, Delivery::Bytes) {
            self.sink.bytes(output.stream, bytes);
        }
        if matches!(delivery, Delivery::Lines | Delivery::LinesAndResult) {
            for piece in output.lines.push(bytes) {
                self.send(&piece, output.stream);
            }
        }
        if matches!(delivery, Delivery::Result | Delivery::LinesAndResult) {
            output.kept.push(bytes);
        }
    }

    /// Passes on the last lines that have no line break, however the command ended, and creates the report.
    pub(super) fn finish(self, outputs: [Output; 2], end: End, started: Instant) -> ExecReport {
        let truncated = outputs.iter().any(|output| output.kept.is_truncated);
        let [stdout_base64, stderr_base64] = outputs.each_ref().map(|output| output.kept.base64_unless_text());
        let [stdout, stderr] = outputs.map(|Output { stream, lines, kept }| {
            if let Some(piece) = lines.last() {
                self.send(&piece, stream);
            }
            kept.text()
        });
        let End { code, error, is_gone } = end;
        let duration_ms = milliseconds(started.elapsed());
        ExecReport {
            node: self.name,
            code,
            error,
            stdout,
            stderr,
            stdout_base64,
            stderr_base64,
            truncated,
            duration_ms,
            is_gone,
        }
    }

    fn send(&self, piece: &Piece, stream: LogStream) {
        self.sink.line(&self.name, stream, &piece.text, piece.goes_on);
    }
}
