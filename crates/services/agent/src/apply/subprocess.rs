//! Runs programs for steps: their output goes to the step's log, and they are killed when the agent stops.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use muster_api::LogStream;
use muster_program::terminate::{self, Background};
use muster_program::{Finished, Keeper, Output, Piece, Program, Room, RunError, Running};
use tokio::time::Instant;

use super::limit::COMMAND_TIMEOUT;
use super::log::Writer;
use super::progress::Run;
use super::shell::SHELL;
use super::steps::StepError;
use crate::apply::steps::Context;

/// How often the free space is measured while a program fills a folder.
const ROOM_INTERVAL: Duration = Duration::from_millis(20);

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
    let mut command = muster_program::command(program, arguments);
    command.envs([muster_cloudinit::host::NO_RESTARTS]);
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

/// Like `run`, for a program that fills a temporary folder of the caller. It is ended when the disk has only its reserve left.
/// If the agent dies, the program is killed and the folder is deleted.
pub(super) async fn fill(context: &mut Context<'_>, command: Command, folder: &Path) -> Result<i32, StepError> {
    let room = Room::of(folder).map_err(StepError::read(folder))?;
    let (code, _) = run_watched(context, command, Some((folder, room))).await?;
    if room.is_used_up(folder) { Err(StepError::no_room(folder)) } else { Ok(code) }
}

/// Fails unless this much can be written into the folder.
pub(super) fn require_room(folder: &Path, bytes: u64) -> Result<(), StepError> {
    let room = Room::of(folder).map_err(StepError::read(folder))?;
    if bytes <= room.bytes { Ok(()) } else { Err(StepError::no_room(folder)) }
}

/// Blocks until a program that changes nothing has ended.
pub(super) fn ask(command: Command) -> Result<Finished, StepError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let result = Program::new(command, COMMAND_TIMEOUT).run_blocking();
    result.map_err(|error| StepError::Program { program, source: error.into() })
}

/// Like `ask`, but fails unless the program exits with 0, and returns what it has printed.
pub(super) fn output_of(command: Command) -> Result<String, StepError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let finished = ask(command)?;
    if finished.is_success() {
        return Ok(finished.text());
    }
    Err(StepError::Program { program, source: io::Error::other(String::from_utf8_lossy(&finished.stderr).trim()) })
}

/// Like `run`, but also returns the pipes for reading, in case background processes keep printing.
pub(super) async fn run_to_end(context: &mut Context<'_>, command: Command) -> Result<(i32, Output), StepError> {
    run_watched(context, command, None).await
}

async fn run_watched(
    context: &mut Context<'_>,
    command: Command,
    filled_folder: Option<(&Path, Room)>,
) -> Result<(i32, Output), StepError> {
    let name = command.get_program().to_string_lossy().into_owned();
    let failed = |source: io::Error| StepError::Program { program: name.clone(), source };
    let (mut command, mut opener) = gated(&command).map_err(failed)?;
    let keeper = filled_folder.map(|(folder, _)| Keeper::start(&mut command, folder)).transpose().map_err(failed)?;
    let mut running = Running::start(command).map_err(failed)?;
    // It has to be dropped before the process.
    let _keeper = keeper;
    let process = running.process.id();
    let ticks = muster_sys::process::start_ticks(process).map_err(failed)?;
    (context.running)((process, ticks)).map_err(StepError::Journal)?;
    opener.write_all(b"go\n").map_err(failed)?;
    drop(opener);
    let log = &mut *context.log;
    let mut disk_is_full = std::pin::pin!(until_full(filled_folder));
    let ended = loop {
        let piece = tokio::select! {
            // The limits come first, because a program may print without pause. Cancelling `next` loses no output.
            biased;
            reason = context.limit.reached() => break Err(reason),
            reason = &mut disk_is_full => break Err(reason),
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

async fn until_full(filled_folder: Option<(&Path, Room)>) -> StepError {
    let Some((folder, room)) = filled_folder else { return std::future::pending().await };
    while !room.is_used_up(folder) {
        tokio::time::sleep(ROOM_INTERVAL).await;
    }
    StepError::no_room(folder)
}

/// Runs a shell command outside of any step. The error continues a sentence about it, and has the end of its output.
pub(crate) async fn run_briefly(script: &str, deadline: Instant) -> Result<(), String> {
    run_until(command(Path::new(SHELL), &["-c", script]), deadline).await
}

/// The same for any program.
pub(super) async fn run_until(command: Command, deadline: Instant) -> Result<(), String> {
    let program = Program::new(command, deadline.saturating_duration_since(Instant::now()));
    let (failure, last_line) = match program.keeping_tail().leaving_background().run().await {
        Ok(finished) if finished.is_success() => return Ok(()),
        Ok(finished) => (format!("ended with the exit code {}", finished.code()), finished.last_line()),
        Err(RunError::TimedOut { last_line, .. }) => ("did not end in time".to_owned(), last_line),
        Err(error) => (format!("could not be run: {}", io::Error::from(error)), None),
    };
    Err(last_line.map_or_else(|| failure.clone(), |line| format!("{failure}: {line}")))
}
