//! Runs a program to its end, within a time limit, and collects a limited amount of its output.

use std::ffi::OsStr;
use std::fmt;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use muster_api::LogStream;
use muster_sys::SEARCH_PATH;
use muster_sys::session::{End, Session, SessionError};

use crate::running::{Output, Piece, Running};
use crate::{Keeper, Process, exit_code, terminate};

/// More output is an error, because a part of it could be taken for the whole.
const STDOUT_BYTES_MAX: usize = 64 << 20;
/// Counted from its end.
const STDERR_BYTES_MAX: usize = 64 << 10;
const TAIL_BYTES_MAX: usize = 4 << 10;
const LINE_LETTERS_MAX: usize = 300;
/// How often the condition of `stopping_when` is tested.
const TICK: Duration = Duration::from_millis(50);

/// A program with a clean environment and no input, which starts in `/`.
pub fn command(program: impl AsRef<OsStr>, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", SEARCH_PATH).env("HOME", "/root").env("LANG", "C.UTF-8");
    command.current_dir("/").stdin(Stdio::null());
    command
}

/// A program that is about to run, by default in a session of its own. When it ends, the rest of its process group is killed.
/// When it fails to end, or its future is dropped, all processes that it has started are killed. It cannot tidy up then, so
/// the caller owns its temporary files.
pub struct Program<'a> {
    command: Command,
    limit: Duration,
    kept: Kept,
    group: Group<'a>,
    must_stop: Option<Box<dyn Fn() -> bool + Send + Sync + 'a>>,
}

/// The output that the result has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kept {
    Everything,
    Tail,
    Nothing,
}

/// What happens to the program's process group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group<'a> {
    EndsWithProgram,
    AlsoEndsWithCaller { temporary_folder: &'a Path },
    OutlivesProgram,
    OfCaller,
}

/// A program that has ended, with any exit code.
#[derive(Debug)]
pub struct Finished {
    pub end: End,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
}

/// Why a program has no result. The text is a sentence about it.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Has the kind `NotFound` if the program does not exist.
    #[error("it cannot be run: {0}")]
    Start(io::Error),
    #[error("it cannot be watched: {0}")]
    Watch(io::Error),
    #[error("it did not end within {} s", limit.as_secs())]
    TimedOut {
        limit: Duration,
        /// As in `Finished`.
        last_line: Option<String>,
    },
    /// The condition of `stopping_when` has become true.
    #[error("it was stopped")]
    Stopped,
    #[error("it has printed more than {} MiB", STDOUT_BYTES_MAX >> 20)]
    TooMuchOutput,
}

impl<'a> Program<'a> {
    /// The limit of a program whose time grows with the user's data, or whose caller has a limit for more than this program.
    pub const UNLIMITED: Duration = Duration::MAX;

    pub fn new(command: Command, limit: Duration) -> Self {
        Self { command, limit, kept: Kept::Everything, group: Group::EndsWithProgram, must_stop: None }
    }

    /// It may print without end. `stdout` of the result has the end of both streams, in the order of their arrival.
    pub fn keeping_tail(self) -> Self {
        Self { kept: Kept::Tail, ..self }
    }

    pub fn writing_to(mut self, stdout: impl Into<Stdio>, stderr: impl Into<Stdio>) -> Self {
        self.command.stdout(stdout).stderr(stderr);
        Self { kept: Kept::Nothing, ..self }
    }

    pub fn without_output(self) -> Self {
        self.writing_to(Stdio::null(), Stdio::null())
    }

    /// Daemons that it starts keep running if it ends by itself.
    pub fn leaving_background(self) -> Self {
        Self { group: Group::OutlivesProgram, ..self }
    }

    /// Its process group is also killed if this process dies, and the folder is then deleted.
    pub fn ending_with_caller(self, temporary_folder: &'a Path) -> Self {
        Self { group: Group::AlsoEndsWithCaller { temporary_folder }, ..self }
    }

    /// For a caller whose own process group has an owner: the program gets the same signals as the caller, and its daemons
    /// keep running if it ends by itself.
    pub fn in_callers_group(self) -> Self {
        Self { group: Group::OfCaller, ..self }
    }

    /// It is killed as soon as this is true.
    pub fn stopping_when(self, condition: impl Fn() -> bool + Send + Sync + 'a) -> Self {
        Self { must_stop: Some(Box::new(condition)), ..self }
    }

    /// After a kill, this waits only briefly for processes that are stuck in the kernel.
    pub async fn run(self) -> Result<Finished, RunError> {
        // Otherwise the futures of all callers would grow by the size of this one.
        Box::pin(self.run_to_end(terminate::KILL_WAIT)).await
    }

    /// After a kill, this blocks until all its processes are gone, so those that the kernel cannot end do not pile up.
    pub fn run_blocking(self) -> Result<Finished, RunError> {
        let work = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(RunError::Start)?.block_on(self.run_to_end(Duration::MAX))
        };
        // The caller's thread may belong to a runtime, and cannot run a second one.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("program".to_owned()).spawn_scoped(scope, work);
            thread.map_err(RunError::Start)?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    async fn run_to_end(self, kill_wait: Duration) -> Result<Finished, RunError> {
        let Self { command, limit, kept, group, must_stop } = self;
        let mut started = Started::new(command, kept, group).map_err(RunError::Start)?;

        let mut stdout = Vec::new();
        let result = tokio::select! {
            // The program is killed below, so nothing needs its further output.
            biased;
            result = started.collect(kept, &mut stdout) => result,
            () = tokio::time::sleep(limit) => Err(RunError::TimedOut { limit, last_line: last_line(&stdout) }),
            () = until(must_stop.as_deref()) => Err(RunError::Stopped),
        };

        match (&result, group) {
            (Err(_), _) => terminate::kill(started.running.process.id(), kill_wait).await,
            (Ok(_), Group::EndsWithProgram | Group::AlsoEndsWithCaller { .. }) => {
                started.running.process.signal(libc::SIGKILL);
            }
            (Ok(_), Group::OutlivesProgram | Group::OfCaller) => {}
        }
        started.is_settled = true;
        result
    }
}

impl fmt::Debug for Program<'_> {
    /// Without arguments and environment, which may have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Program").field(&self.command.get_program()).finish()
    }
}

impl Finished {
    pub fn is_success(&self) -> bool {
        self.end == End::Code(0)
    }

    /// In the convention of shells.
    pub fn code(&self) -> i32 {
        exit_code(self.end)
    }

    /// The standard output.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// The beginning of the last line of the standard output that is not empty.
    pub fn last_line(&self) -> Option<String> {
        last_line(&self.stdout)
    }

    /// The beginning of its first message, or else its exit code.
    pub fn first_error(&self) -> String {
        match String::from_utf8_lossy(&self.stderr).lines().find(|line| !line.trim().is_empty()) {
            Some(line) => line.trim().chars().take(LINE_LETTERS_MAX).collect(),
            None => format!("exit code {}", self.code()),
        }
    }
}

impl From<RunError> for io::Error {
    fn from(error: RunError) -> Self {
        match error {
            RunError::Start(error) | RunError::Watch(error) => error,
            RunError::TimedOut { .. } => Self::new(io::ErrorKind::TimedOut, error),
            RunError::Stopped | RunError::TooMuchOutput => Self::other(error),
        }
    }
}

/// Dropping this value before it is settled kills all processes of the program.
struct Started {
    /// Is dropped before the process.
    _keeper: Option<Keeper>,
    running: Running,
    is_settled: bool,
}

impl Started {
    fn new(mut command: Command, kept: Kept, group: Group<'_>) -> io::Result<Self> {
        let keeper = match group {
            Group::AlsoEndsWithCaller { temporary_folder } => Some(Keeper::start(&mut command, temporary_folder)?),
            Group::EndsWithProgram | Group::OutlivesProgram | Group::OfCaller => None,
        };
        let output = match kept {
            Kept::Everything => Output::separate(&mut command)?,
            Kept::Tail => Output::merged(&mut command)?,
            Kept::Nothing => Output::closed(),
        };
        let process = if group == Group::OfCaller {
            Process::start_in_callers_group(command)
        } else {
            Process::start(Session::default(), command)
        };
        let process = process.map_err(|error| match error {
            SessionError::Program(error) => error,
            error => io::Error::other(muster_stdx::chain(&error)),
        })?;

        Ok(Self { _keeper: keeper, running: Running { process, output }, is_settled: false })
    }

    async fn collect(&mut self, kept: Kept, stdout: &mut Vec<u8>) -> Result<Finished, RunError> {
        let mut stderr = Vec::new();
        let mut keep = |stream: LogStream, data: &[u8]| {
            match stream {
                LogStream::Stderr => keep_end(&mut stderr, data, STDERR_BYTES_MAX),
                LogStream::Stdout if kept == Kept::Tail => keep_end(stdout, data, TAIL_BYTES_MAX),
                LogStream::Stdout if stdout.len() + data.len() > STDOUT_BYTES_MAX => {
                    return Err(RunError::TooMuchOutput);
                }
                LogStream::Stdout => stdout.extend_from_slice(data),
            }
            Ok(())
        };

        let running = &mut self.running;
        while let Piece::Output(stream, length) = running.next().await.map_err(RunError::Watch)? {
            keep(stream, running.output.bytes(stream, length))?;
        }
        running.output.limit_to_buffered();
        while let Some((stream, length)) = running.output.left().map_err(RunError::Watch)? {
            keep(stream, running.output.bytes(stream, length))?;
        }
        let end = running.process.ended().await.map_err(RunError::Watch)?;
        Ok(Finished { end, stdout: std::mem::take(stdout), stderr })
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        if !self.is_settled {
            terminate::kill_now(self.running.process.id());
        }
    }
}

fn last_line(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    Some(text.lines().rfind(|line| !line.trim().is_empty())?.chars().take(LINE_LETTERS_MAX).collect())
}

fn keep_end(kept: &mut Vec<u8>, data: &[u8], bytes_max: usize) {
    kept.extend_from_slice(data);
    kept.drain(..kept.len().saturating_sub(bytes_max));
}

async fn until(condition: Option<&(dyn Fn() -> bool + Send + Sync + '_)>) {
    let Some(condition) = condition else { return std::future::pending().await };
    loop {
        tokio::time::sleep(TICK).await;
        if condition() {
            return;
        }
    }
}
