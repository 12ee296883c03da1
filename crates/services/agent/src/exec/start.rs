//! Starts the command of a request, or explains why it cannot be started.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::future::pending;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use muster_api::{ExecExit, WindowSize};
use muster_program::Reach;
use muster_sys::launch::{Launch, Launcher};
use muster_sys::pty::{self, Pty};
use muster_sys::session::{Session, SessionError, UserIds};

use super::input::Input;
use super::{Account, CommandToRun, Descriptor, Pipes, Process};
use crate::exec::background_output::BackgroundOutput;

const NOT_EXECUTABLE: i32 = 126;
const NOT_FOUND: i32 = 127;
const TERMINAL_KIND: &str = "xterm";
const BY_SHELL: [&str; 3] = ["/bin/sh", "-c", r#"exec "$0" "$@""#];

/// A running command, and the agent's ends of its pipes or its terminal.
#[derive(Debug)]
pub(super) struct Started {
    /// Must be the first field: if this value is dropped early, the command is killed before its input ends.
    pub(super) process: Process,
    pub(super) streams: Streams,
}

#[derive(Debug, Default)]
pub(super) struct Streams {
    pub(super) terminal: Option<Descriptor>,
    pub(super) stdin: Option<Input>,
    pub(super) stdout: Option<Descriptor>,
    pub(super) stderr: Option<Descriptor>,
}

/// Why a command was not started, as a message for the user.
#[derive(Debug)]
pub(super) struct Refusal {
    code: i32,
    message: String,
}

impl Refusal {
    fn new(code: i32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Usually the node has run out of descriptors or processes.
    fn internal(error: &io::Error) -> Self {
        Self::new(NOT_EXECUTABLE, format!("the node cannot start a command at the moment: {error}"))
    }

    pub(super) fn exit(self) -> ExecExit {
        ExecExit { code: self.code, error: Some(self.message), stdin_bytes: None }
    }
}

impl Started {
    /// Releases a command that has ended by itself.
    pub(super) fn leave(self) -> BackgroundOutput {
        BackgroundOutput::new(self.streams.stdout.into_iter().chain(self.streams.stderr))
    }

    /// Ends a command whose client is gone. Processes that have left its session continue.
    pub(super) async fn hang_up(self, grace: Duration) -> BackgroundOutput {
        let Streams { terminal, stdin, stdout, stderr } = self.streams;
        let reach =
            terminal.as_ref().map_or(Reach::Session, |terminal| Reach::Foreground(pty::foreground_group(terminal)));
        self.process.hang_up(reach);
        // Closing the terminal tells processes that ignore the signal.
        drop(terminal);
        let outputs: Vec<Descriptor> = stdout.into_iter().chain(stderr).collect();
        let discard = async {
            join_all(outputs.iter().map(Descriptor::discard)).await;
            pending::<Infallible>().await
        };
        tokio::select! {
            () = self.process.end(reach, grace) => {}
            // Cancelling this is safe: it only discards output. Without it, a command that prints while it cleans up would
            // be killed by the closed pipe, or block.
            never = discard => match never {},
        }
        // Closed only now: the command would see it as the end of its input, which the client has not sent.
        drop(stdin);
        BackgroundOutput::new(outputs)
    }
}

/// Starts the requested command with its user, folder and environment. A relative folder starts at the user's home; the
/// default is the home, or `/` if it cannot be entered. The environment is that of a login, plus the variables of the
/// request.
pub(super) async fn start(order: &CommandToRun, pipes: Pipes) -> Result<Started, Refusal> {
    let Some(program) = order.words.first().filter(|program| !program.is_empty()) else {
        return Err(Refusal::new(NOT_FOUND, "no command was given"));
    };
    check(order)?;
    let account = match &order.request.user {
        None => Account::own(),
        Some(user) => Account::look_up(user).await.map_err(|message| Refusal::new(NOT_EXECUTABLE, message))?,
    };
    let folder = account.home.join(order.request.cwd.as_deref().unwrap_or(""));
    let mut result = start_in(order, pipes, &account, folder.clone())?;
    if order.request.cwd.is_none() && matches!(result, Err(SessionError::Folder(_))) {
        result = start_in(order, pipes, &account, PathBuf::from("/"))?;
    }
    result.map_err(|error| explain(error, &program.to_string_lossy(), &account, &folder))
}

/// The outer error is an internal one, the inner one concerns the process.
fn start_in(
    order: &CommandToRun,
    pipes: Pipes,
    account: &Account,
    folder: PathBuf,
) -> Result<Result<Started, SessionError>, Refusal> {
    let CommandToRun { words, request } = order;
    let mut environment: BTreeMap<_, _> = account.environment().map(|(name, value)| (name.to_owned(), value)).into();
    environment.extend(request.tty.map(|_| ("TERM".to_owned(), TERMINAL_KIND.to_owned())));
    environment.extend(request.env.clone());
    let environment: Vec<_> = environment.into_iter().collect();
    let user = account.ids_to_switch_to();
    let (streams, files) = streams(request.tty, pipes, user.as_ref()).map_err(|error| Refusal::internal(&error))?;
    let session = Session { controlling_terminal: request.tty.is_some() && !pipes.stdin, user, folder: Some(folder) };
    // Not `Session::spawn`: copying the agent's memory for a fork costs as much as a short command itself.
    let launch = |command: &[OsString]| {
        Launcher::default().start(Launch {
            command,
            environment: &environment,
            session: session.clone(),
            ends_with_thread: false,
            files: files.each_ref().map(OwnedFd::as_fd),
            cgroup: None,
            joins: &[],
        })
    };
    let launched = match launch(words) {
        // A shell runs a script without `#!` itself.
        Err(SessionError::Program(error)) if error.raw_os_error() == Some(libc::ENOEXEC) => {
            launch(&[&BY_SHELL.map(OsString::from)[..], words].concat())
        }
        launched => launched,
    };
    Ok(launched.and_then(Process::of).map(|process| Started { process, streams }))
}

/// Returns the agent's ends, and the command's files 0, 1 and 2.
fn streams(tty: Option<WindowSize>, pipes: Pipes, user: Option<&UserIds>) -> io::Result<(Streams, [OwnedFd; 3])> {
    let pty = tty.map(|size| Pty::open(pty::Size { columns: size.columns, rows: size.rows })).transpose()?;
    if let (Some(pty), Some(user)) = (&pty, user) {
        pty.give_to(user.uid)?;
    }
    let ends = |is_pipe: bool, is_input: bool| -> io::Result<(Option<Descriptor>, OwnedFd)> {
        if let Some(pty) = pty.as_ref().filter(|_| !is_pipe) {
            return Ok((None, pty.terminal.try_clone()?));
        }
        let (reader, writer) = io::pipe()?;
        let (ours, theirs) = if is_input { (writer.into(), reader.into()) } else { (reader.into(), writer.into()) };
        Ok((Some(Descriptor::new(ours)?), theirs))
    };
    let (stdin, input) = ends(pipes.stdin, true)?;
    let (stdout, output) = ends(pipes.stdout, false)?;
    let (stderr, errors) = ends(pipes.stderr, false)?;
    let terminal = pty.map(|pty| Descriptor::new(pty.controller)).transpose()?;
    Ok((Streams { terminal, stdin: stdin.map(Input::new), stdout, stderr }, [input, output, errors]))
}

/// Checks for values that the kernel would reject with a less helpful message.
fn check(CommandToRun { words, request }: &CommandToRun) -> Result<(), Refusal> {
    let bad = |name: &&String| name.is_empty() || name.contains('=');
    if let Some(name) = request.env.keys().find(bad) {
        let message = format!("`{name}` is not a valid name for an environment variable: it is empty or contains `=`");
        return Err(Refusal::new(NOT_EXECUTABLE, message));
    }
    let texts = request.env.iter().flat_map(|(name, value)| [name, value]).chain(&request.cwd).map(OsStr::new);
    if texts.chain(words.iter().map(OsString::as_os_str)).any(|text| text.as_bytes().contains(&0)) {
        let message = "a command, its environment and its folder must not contain a NUL byte";
        return Err(Refusal::new(NOT_EXECUTABLE, message));
    }
    Ok(())
}

fn explain(error: SessionError, program: &str, account: &Account, folder: &Path) -> Refusal {
    let refused = |message| Refusal::new(NOT_EXECUTABLE, message);
    match error {
        SessionError::Program(error) => explain_program(&error, program),
        SessionError::Folder(error) => refused(format!("cannot enter the folder `{}`: {error}", folder.display())),
        SessionError::User(error) => {
            let why = if muster_sys::user::has_accounts() {
                "this requires an agent that runs as root"
            } else {
                "this node has only one account, because its owner is an unprivileged user without subordinate ids; see `muster doctor`"
            };
            refused(format!("cannot switch to the user `{}` ({why}): {error}", account.name))
        }
        SessionError::Prepare(error) | SessionError::Session(error) | SessionError::Watch(error) => {
            Refusal::internal(&error)
        }
    }
}

fn explain_program(error: &io::Error, program: &str) -> Refusal {
    let code =
        if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) { NOT_FOUND } else { NOT_EXECUTABLE };
    let mut message = muster_sys::session::why_not_executed(error, program);
    if error.raw_os_error() == Some(libc::E2BIG) {
        message.push_str(
            "; the limit is 128 KiB for one argument, and 2 MiB for all with the environment: pass more on standard input, \
             for example `… | muster exec NODES -- xargs -d '\\n' COMMAND`",
        );
    }
    Refusal::new(code, message)
}
