//! Runs programs for steps: their output goes to the step's log, and they are killed when the agent stops.

use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use muster_api::LogStream;
use muster_sys::SEARCH_PATH;
use muster_sys::session::Session;

use super::log::Writer;
use super::progress::Run;
use super::shell::SHELL;
use super::steps::StepError;
use crate::apply::steps::Context;
use crate::apply::terminate::{self, Background};
use crate::exec::{Descriptor, Process, exit_code};

/// Number of bytes read at once from a program's output.
const READ_BYTES: usize = 4 << 10;
/// Capacity of a pipe.
const PIPE_BYTES: usize = 64 << 10;

/// The log of the running step; followers are notified of each change.
#[derive(Debug)]
pub(super) struct StepLog {
    writer: Writer,
    run: Arc<Run>,
    index: usize,
}

impl StepLog {
    pub(super) fn new(writer: Writer, run: Arc<Run>, index: usize) -> Self {
        Self { writer, run, index }
    }

    pub(super) fn output(&mut self, stream: LogStream, data: &[u8]) -> io::Result<()> {
        self.writer.output(stream, data)?;
        self.report();
        Ok(())
    }

    pub(super) fn line(&mut self, text: &str) -> io::Result<()> {
        self.writer.line(text)?;
        self.report();
        Ok(())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()?;
        self.report();
        Ok(())
    }

    fn report(&self) {
        self.run.written(self.index, self.writer.position(), self.writer.last_line());
    }
}

/// A program with a clean environment and no input.
pub(super) fn command(program: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", SEARCH_PATH).env("HOME", "/root").env("LANG", "C.UTF-8");
    command.envs([muster_cloudinit::host::NO_RESTARTS]).current_dir("/").stdin(Stdio::null());
    command
}

/// Waits for a line on stdin, so that no program runs before this is recorded in the journal.
const GATE: &str = r#"read -r go && exec "$@" </dev/null"#;

/// Wraps a program created by `command` so that it starts only after a line was written to the returned pipe.
fn gated(command: &Command) -> io::Result<(Command, io::PipeWriter)> {
    let (gate, opener) = io::pipe()?;
    let mut gated = Command::new(SHELL);
    gated.args(["-c", GATE, "sh"]).arg(command.get_program()).args(command.get_args()).env_clear();
    gated.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    gated.current_dir(command.get_current_dir().unwrap_or(Path::new("/"))).stdin(gate);
    Ok((gated, opener))
}

/// Runs a program to its end and returns its exit code.
pub(super) async fn run(context: &mut Context<'_>, command: Command) -> Result<i32, StepError> {
    run_to_end(context, command).await.map(|(code, _)| code)
}

/// Runs a program of the node, and fails unless it exits with 0.
pub(super) async fn succeed(context: &mut Context<'_>, name: &str, arguments: &[&str]) -> Result<(), StepError> {
    let Some(program) = context.machine.find(name) else {
        let source = io::Error::from(io::ErrorKind::NotFound);
        return Err(StepError::Program { program: name.to_owned(), source });
    };
    match run(context, command(&program, arguments)).await? {
        0 => Ok(()),
        code => Err(StepError::Exit { program: name.to_owned(), code }),
    }
}

/// Blocks until a program that changes nothing has ended, and returns what it has printed.
pub(super) fn output_of(mut command: Command) -> Result<String, StepError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().and_then(|output| {
        if output.status.success() {
            Ok(output.stdout)
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
        }
    });
    output
        .map(|output| String::from_utf8_lossy(&output).into_owned())
        .map_err(|source| StepError::Program { program, source })
}

/// Like `run`, but also returns the pipes for reading, in case background processes keep printing.
pub(super) async fn run_to_end(context: &mut Context<'_>, command: Command) -> Result<(i32, Output), StepError> {
    let name = command.get_program().to_string_lossy().into_owned();
    let failed = |source: io::Error| StepError::Program { program: name.clone(), source };
    let (command, mut opener) = gated(&command).map_err(failed)?;
    let mut running = Running::start(command).map_err(failed)?;
    let process = running.process.id();
    let ticks = muster_sys::process::start_ticks(process).map_err(failed)?;
    (context.running)((process, ticks)).map_err(StepError::Journal)?;
    opener.write_all(b"go\n").map_err(failed)?;
    drop(opener);
    let log = &mut *context.log;
    let ended = loop {
        let piece = tokio::select! {
            // The limit comes first, because a program may print without pause. Cancelling `next` loses no output.
            biased;
            reason = context.limit.reached() => break Err(reason),
            piece = running.next() => piece.map_err(failed)?,
        };
        match piece {
            Piece::Output(stream, length) => {
                log.output(stream, running.output.bytes(stream, length)).map_err(StepError::Log)?;
            }
            Piece::Ended(code) => break Ok(code),
        }
    };
    if ended.is_err() {
        terminate::end(process, &Background::default()).await;
    }
    running.output.limit_to_buffered();
    while let Some((stream, length)) = running.output.left().map_err(failed)? {
        log.output(stream, running.output.bytes(stream, length)).map_err(StepError::Log)?;
    }
    log.flush().map_err(StepError::Log)?;
    Ok((ended?, running.output))
}

/// Runs a shell command outside of any step. The error continues a sentence about it, and has the end of its output.
pub(crate) async fn run_briefly(script: &str, deadline: tokio::time::Instant) -> Result<(), String> {
    run_until(command(Path::new(SHELL), &["-c", script]), deadline).await
}

/// The same for any program.
pub(super) async fn run_until(command: Command, deadline: tokio::time::Instant) -> Result<(), String> {
    let mut output = Vec::new();
    let work = async {
        let mut running = Running::start(command)?;
        let code = loop {
            match running.next().await? {
                Piece::Output(stream, length) => output.extend(running.output.bytes(stream, length)),
                Piece::Ended(code) => break code,
            }
            output.drain(..output.len().saturating_sub(READ_BYTES));
        };
        running.output.limit_to_buffered();
        while let Some((stream, length)) = running.output.left()? {
            output.extend(running.output.bytes(stream, length));
        }
        Ok::<i32, io::Error>(code)
    };
    let failure = match tokio::time::timeout_at(deadline, work).await {
        Ok(Ok(0)) => return Ok(()),
        Ok(Ok(code)) => format!("ended with the exit code {code}"),
        Ok(Err(error)) => format!("could not be run: {error}"),
        Err(_) => "did not end in time".to_owned(),
    };
    let output = String::from_utf8_lossy(&output);
    let last =
        output.lines().rfind(|line| !line.trim().is_empty()).map(|line| line.chars().take(300).collect::<String>());
    Err(last.map_or_else(|| failure.clone(), |line| format!("{failure}: {line}")))
}

/// A running program with the agent's ends of its pipes. Dropping it kills the program and its process group.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) process: Process,
    pub(super) output: Output,
}

/// The output of a program and of the background processes that it has left.
#[derive(Debug)]
pub(super) struct Output {
    stdout: Pipe,
    stderr: Pipe,
}

/// The agent's end of a pipe, until it is closed.
#[derive(Debug)]
struct Pipe {
    descriptor: Option<Descriptor>,
    buffer: Vec<u8>,
    /// Number of bytes that may still be read after `limit_to_buffered`.
    left: usize,
}

#[derive(Debug)]
pub(super) enum Piece {
    /// This many bytes of that stream are available; see `Output::bytes`.
    Output(LogStream, usize),
    Ended(i32),
}

impl Running {
    pub(super) fn start(mut command: Command) -> io::Result<Self> {
        let (out, out_child) = io::pipe()?;
        let (err, err_child) = io::pipe()?;
        command.stdout(out_child).stderr(err_child);
        let process = Process::start(Session::default(), command).map_err(io::Error::other)?;
        let output = Output { stdout: Pipe::new(out.into())?, stderr: Pipe::new(err.into())? };
        Ok(Self { process, output })
    }

    /// The next output, or the end of the process. Can be dropped and called again without loss.
    pub(super) async fn next(&mut self) -> io::Result<Piece> {
        let (stream, length) = tokio::select! {
            // The end is checked before output, because a background process may print without pause. Output from before
            // the end is still in the pipes. Cancelling a read loses nothing: only the branch that completes consumes
            // bytes.
            biased;
            end = self.process.ended() => return Ok(Piece::Ended(exit_code(end?))),
            length = self.output.stdout.read() => (LogStream::Stdout, length?),
            length = self.output.stderr.read() => (LogStream::Stderr, length?),
        };
        Ok(Piece::Output(stream, length))
    }
}

impl Output {
    /// Limits `left` to what the pipes can contain now, because background processes may keep printing.
    pub(super) fn limit_to_buffered(&mut self) {
        (self.stdout.left, self.stderr.left) = (PIPE_BYTES, PIPE_BYTES);
    }

    /// Returns output that was in the pipes when `limit_to_buffered` was called, without waiting.
    pub(super) fn left(&mut self) -> io::Result<Option<(LogStream, usize)>> {
        for stream in [LogStream::Stdout, LogStream::Stderr] {
            if let Some(length) = self.pipe(stream).read_now()? {
                return Ok(Some((stream, length)));
            }
        }
        Ok(None)
    }

    /// The next output of any process that still holds the pipes; `None` if there is none.
    pub(super) async fn next(&mut self) -> io::Result<Option<(LogStream, usize)>> {
        if self.is_closed() {
            return Ok(None);
        }
        let (stream, length) = tokio::select! {
            // Cancelling a read loses nothing: only the branch that completes consumes bytes.
            length = self.stdout.read() => (LogStream::Stdout, length?),
            length = self.stderr.read() => (LogStream::Stderr, length?),
        };
        Ok(Some((stream, length)))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.stdout.descriptor.is_none() && self.stderr.descriptor.is_none()
    }

    fn pipe(&mut self, stream: LogStream) -> &mut Pipe {
        match stream {
            LogStream::Stdout => &mut self.stdout,
            LogStream::Stderr => &mut self.stderr,
        }
    }

    /// The bytes of the last read.
    pub(super) fn bytes(&self, stream: LogStream, length: usize) -> &[u8] {
        match stream {
            LogStream::Stdout => &self.stdout.buffer[..length],
            LogStream::Stderr => &self.stderr.buffer[..length],
        }
    }
}

impl Pipe {
    fn new(descriptor: OwnedFd) -> io::Result<Self> {
        Ok(Self { descriptor: Some(Descriptor::new(descriptor)?), buffer: vec![0; READ_BYTES], left: 0 })
    }

    /// Waits for bytes. Returns 0 once at the end of the pipe; after that, it waits forever.
    async fn read(&mut self) -> io::Result<usize> {
        let Some(descriptor) = &self.descriptor else { return std::future::pending().await };
        // Logging many short lines is slow, so the end of the program, time limits and other tasks are checked before each read.
        tokio::task::yield_now().await;
        loop {
            let mut ready = descriptor.readable().await?;
            match descriptor.read_now(&mut self.buffer)? {
                Some(length) => {
                    if length == 0 {
                        drop(ready);
                        self.descriptor = None;
                    }
                    return Ok(length);
                }
                None => ready.clear_ready(),
            }
        }
    }

    fn read_now(&mut self) -> io::Result<Option<usize>> {
        let Some(descriptor) = self.descriptor.as_ref().filter(|_| self.left > 0) else { return Ok(None) };
        let room = self.left.min(self.buffer.len());
        match descriptor.read_now(&mut self.buffer[..room])? {
            Some(0) => {
                self.descriptor = None;
                Ok(None)
            }
            read => {
                self.left -= read.unwrap_or(self.left);
                Ok(read)
            }
        }
    }
}
