//! Runs commands and terminals on the node: the agent's side of an exec stream.

mod background_output;
mod error;
mod input;
mod pump;
pub(crate) mod routes;
mod start;
mod users;
mod wire;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::time::Duration;

use futures_util::future::join;
use muster_api::{ExecExit, ExecRequest, Frame, FrameKind};
pub(crate) use muster_program::Process;
use muster_program::{Descriptor, exit_code};
use muster_stdx::Supervisor;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use background_output::BackgroundOutput;
pub use error::ExecError;
use pump::Ended;
pub(crate) use users::Account;
use wire::{FrameReader, FrameWriter};

/// Time limits of an exec; tests use shorter ones.
#[derive(Debug, Clone, Copy)]
struct Timing {
    /// Until the first frame arrives.
    request: Duration,
    /// Until output ends after the command has ended, if a process that it left behind still holds its pipes.
    output: Duration,
    /// Between SIGHUP and SIGKILL when the client is gone.
    hangup: Duration,
    /// Between heartbeats to the client. Without them, a lost client would not be noticed while a command neither prints
    /// nor reads.
    heartbeat: Duration,
    /// For the client to receive the last frame and close the connection.
    linger: Duration,
}

const TIMING: Timing = Timing {
    request: Duration::from_secs(30),
    output: Duration::from_millis(200),
    hangup: Duration::from_secs(5),
    heartbeat: Duration::from_secs(15),
    linger: Duration::from_secs(2),
};

/// A command that a client wants to run.
#[derive(Debug)]
struct CommandToRun {
    /// The program and its arguments.
    words: Vec<OsString>,
    /// Everything except the command itself.
    request: ExecRequest,
}

impl CommandToRun {
    fn new(mut request: ExecRequest) -> Self {
        let words = std::mem::take(&mut request.command).into_iter().map(OsString::from).collect();
        Self { words, request }
    }
}

/// Runs one command for a client, from its request to the exit frame.
///
/// The first frame is the request. After that, the client sends stdin, resizes and signals, and receives output. The last
/// frame is an `ExecExit`, even if the command could not be started. An empty stdout frame is only a heartbeat.
///
/// The command leads its own session and process group. If the client disconnects, the whole session (on a terminal: the
/// command's group and the foreground group) gets SIGHUP, and after five seconds SIGKILL. If this future is dropped,
/// SIGKILL is sent at once. Background processes that a command leaves behind when it ends by itself continue: a task of
/// `supervisor` reads and discards their output.
pub async fn run<S>(stream: S, supervisor: &Supervisor) -> Result<(), ExecError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    serve(stream, supervisor, TIMING).await
}

/// The standard streams that are pipes although the command has a terminal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pipes {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
}

/// Like `run`, for a request that is already known; the stream starts after it. If stdout is a pipe, output on the terminal
/// is sent as stderr. Output of processes that the command leaves behind is not read.
pub async fn run_known<S>(request: &ExecRequest, pipes: Pipes, stream: S) -> Result<(), ExecError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let order = CommandToRun::new(request.clone());
    let (_, result) = carry_out(order, pipes, FrameReader::new(reader), FrameWriter::new(writer), TIMING).await;
    result
}

async fn serve<S>(stream: S, supervisor: &Supervisor, timing: Timing) -> Result<(), ExecError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = FrameReader::new(reader);
    let order = tokio::time::timeout(timing.request, reader.order()).await.map_err(|_| ExecError::NoRequest)??;
    let (leftover, result) = carry_out(order, Pipes::default(), reader, FrameWriter::new(writer), timing).await;
    leftover.read_on(supervisor);
    result
}

/// Also returns the outputs that are still held by processes which have outlived the command.
async fn carry_out<R, W>(
    order: CommandToRun,
    pipes: Pipes,
    mut reader: FrameReader<R>,
    mut writer: FrameWriter<W>,
    timing: Timing,
) -> (BackgroundOutput, Result<(), ExecError>)
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let started = start::start(&order, pipes).await;
    // Frees memory: the arguments may be long, and the command may run for a long time.
    drop(order);
    let mut started = match started {
        Err(refusal) => return (BackgroundOutput::default(), finish(refusal.exit(), reader, writer, timing).await),
        Ok(started) => started,
    };
    match pump::pump(&mut started, &mut reader, &mut writer, timing).await {
        Ended::Exited(exit) => {
            let leftover = started.leave();
            if let Some(warning) = leftover.warning()
                && let Err(error) = writer.send(&Frame::new(FrameKind::Stderr, warning)).await
            {
                return (leftover, Err(error));
            }
            (leftover, finish(exit, reader, writer, timing).await)
        }
        Ended::Abandoned(error) => (started.hang_up(timing.hangup).await, Err(error)),
    }
}

/// Sends the last frame and waits until the client has closed the connection. If the agent closed it first, with unread
/// input, the connection would be reset and the client could lose the frame.
async fn finish<R, W>(
    exit: ExecExit,
    reader: FrameReader<R>,
    mut writer: FrameWriter<W>,
    timing: Timing,
) -> Result<(), ExecError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let payload = serde_json::to_vec(&exit).map_err(ExecError::Encode)?;
    let last = Frame::new(FrameKind::Exit, payload);
    let mut reader = reader.into_inner();
    let mut rest = vec![0; 16 * 1024];
    let mut drain = std::pin::pin!(async { while reader.read(&mut rest).await.is_ok_and(|count| count > 0) {} });
    tokio::select! {
        biased;
        // If this write loses, the client has closed the connection.
        sent = writer.send(&last) => sent?,
        // If the drain loses, nothing is lost: it is polled again below.
        () = &mut drain => return Err(ExecError::ClientGone),
    }
    // A client that does not close the connection only costs the linger time.
    tokio::time::timeout(timing.linger, join(writer.close(), drain)).await.ok();
    Ok(())
}
