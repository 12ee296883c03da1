//! Runs the command of `muster exec` on one node, and reports its output and exit code.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::{ExecExit, ExecRequest, Frame, FrameKind, LogStream};
use muster_app::exit::CODE_BROKEN_PIPE;
use muster_cluster::agents::Agents;
use muster_store::NodeRecord;
use muster_transport::ExecReceiver;

use super::ExecReport;
use super::collect::{Collector, End, Output};
use super::input::Input;

/// The exit code for a node that could not be reached, the same as ssh uses.
pub(super) const CODE_UNREACHABLE: i32 = 255;
pub(super) const CODE_TIMED_OUT: i32 = 124;

/// What to run on every node.
pub(super) struct NodeCommand {
    pub(super) args: Vec<OsString>,
    /// The request without the command.
    pub(super) request: ExecRequest,
    pub(super) timeout: Option<Duration>,
}

pub(super) struct Job {
    pub(super) agents: Arc<Agents>,
    pub(super) node: NodeRecord,
    pub(super) command: Arc<NodeCommand>,
    pub(super) input: Arc<Input>,
    pub(super) collector: Collector,
}

/// Why the command has no exit code of its own.
struct Failed {
    code: i32,
    reason: String,
    /// The node left the cluster before the command started.
    is_gone: bool,
}

impl Failed {
    fn unreachable(reason: String) -> Self {
        Self { code: CODE_UNREACHABLE, reason, is_gone: false }
    }

    fn timed_out(limit: Duration) -> Self {
        let reason = format!("timed out after {} s and was killed", limit.as_secs_f32());
        Self { code: CODE_TIMED_OUT, reason, is_gone: false }
    }
}

impl Job {
    pub(super) async fn run(self) -> ExecReport {
        let started = Instant::now();
        let (mut stdout, mut stderr) = (Output::new(LogStream::Stdout), Output::new(LogStream::Stderr));
        let work = self.exchange(&mut stdout, &mut stderr);
        let result = match self.command.timeout {
            Some(limit) => tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(Failed::timed_out(limit))),
            None => work.await,
        };
        let end = match result {
            Ok(exit) => End { code: exit.code, error: exit.error, is_gone: false },
            Err(Failed { code, reason, is_gone }) => End { code, error: Some(reason), is_gone },
        };
        self.collector.finish([stdout, stderr], end, started)
    }

    async fn exchange(&self, stdout: &mut Output, stderr: &mut Output) -> Result<ExecExit, Failed> {
        let stream =
            self.agents.exec(&self.node, &self.command.request, &self.command.args).await.map_err(|absence| {
                Failed { code: CODE_UNREACHABLE, reason: absence.to_string(), is_gone: absence.is_gone }
            })?;
        let (sender, mut receiver) = stream.split();
        tokio::select! {
            // Ends when the command ends.
            result = self.receive(&mut receiver, stdout, stderr) => result,
            // Input that was read but not sent is not needed after the command has ended.
            error = self.input.feed(sender) => {
                Err(Failed::unreachable(format!("cannot read standard input; the command was stopped: {error}")))
            }
        }
    }

    async fn receive(
        &self,
        receiver: &mut ExecReceiver,
        stdout: &mut Output,
        stderr: &mut Output,
    ) -> Result<ExecExit, Failed> {
        loop {
            let frame = match receiver.recv().await {
                Ok(Some(frame)) => frame,
                end => {
                    let absence = self.agents.explain_break(&self.node, end.err().as_ref()).await;
                    return Err(Failed::unreachable(absence.to_string()));
                }
            };
            match frame.kind {
                FrameKind::Stdout => self.collector.take(&frame.payload, stdout),
                FrameKind::Stderr => self.collector.take(&frame.payload, stderr),
                FrameKind::Exit => return self.exit(&frame),
                _ => {}
            }
            // Like a local pipe whose reader has gone: closing the connection ends the command.
            if !self.collector.sink.is_open() {
                return Ok(ExecExit { code: CODE_BROKEN_PIPE, error: None, stdin_bytes: None });
            }
        }
    }

    fn exit(&self, frame: &Frame) -> Result<ExecExit, Failed> {
        let exit: ExecExit = serde_json::from_slice(&frame.payload)
            .map_err(|error| Failed::unreachable(format!("cannot parse its exit status: {error}")))?;
        self.input.was_read(exit.stdin_bytes);
        Ok(exit)
    }
}
