//! Starts the commands of a service, and waits for processes.

use std::os::fd::{AsFd as _, BorrowedFd};
use std::process::{Command, Stdio};

use muster_failover::Kind;
use muster_stdx::{append_private, chain, shorten_log};
use muster_sys::process::LiveProcess;
use muster_sys::session::{Session, SessionChild, SessionError, kill_group, why_not_executed};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::commands::{Job, shell};
use crate::exec::Account;

/// Why a service, or one of its commands, does not continue.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum End {
    #[error("it was stopped")]
    Stopped,
    #[error("its main process has ended")]
    MainExited,
    #[error("{0}")]
    Failed(String),
}

impl From<String> for End {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

pub(super) fn run_script(job: &Job, script: &str, limit_ms: u64) -> Result<(), String> {
    finish(spawn(job, &shell(script))?, limit_ms, None).map_err(|end| end.to_string())
}

/// The user of the service's commands. That of a container exists only inside it.
pub(super) fn account(job: &Job) -> Result<Account, String> {
    match job.program.user.as_ref().filter(|_| !matches!(job.program.kind, Kind::Container { .. })) {
        Some(user) => Account::find(user).ok_or_else(|| format!("this node has no user `{user}`")),
        None => Ok(Account::own()),
    }
}

pub(super) fn spawn(job: &Job, words: &[String]) -> Result<SessionChild, String> {
    let (account, (program, arguments)) = (account(job)?, words.split_first().ok_or("its command is empty")?);
    shorten_log(&job.log).ok();
    let log = || append_private(&job.log).map_or_else(|_| Stdio::null(), |log| log.into_parts().0.into());
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(account.environment()).envs(job.environment());
    command.stdin(Stdio::null()).stdout(log()).stderr(log());
    let is_outside = matches!(job.program.kind, Kind::Command { .. } | Kind::Daemon { .. });
    let folder = job.program.cwd.as_deref().filter(|_| is_outside).unwrap_or("/");
    let session = Session { user: account.ids_to_switch_to(), folder: Some(folder.into()), ..Session::default() };
    session.spawn(command).map_err(|error| match error {
        SessionError::Program(error) => why_not_executed(&error, program),
        SessionError::Folder(error) => format!("cannot enter {folder}: {error}"),
        error => chain(&error),
    })
}

/// Waits for a command. Kills it when the time is over or `stop` is readable.
pub(super) fn finish(started: SessionChild, limit_ms: u64, stop: Option<BorrowedFd<'_>>) -> Result<(), End> {
    let SessionChild { mut child, pidfd } = started;
    let first = first_readable(&[pidfd.as_fd()].into_iter().chain(stop).collect::<Vec<_>>(), limit_ms);
    if first != Some(0) {
        kill_group(child.id()).ok();
    }
    let status = child.wait().map_err(|error| error.to_string())?;
    match (first, status.code()) {
        (None, _) => Err(End::Failed(format!("it did not end within {limit_ms} ms"))),
        (Some(0), Some(0)) => Ok(()),
        (Some(0), Some(code)) => Err(End::Failed(format!("it ended with exit code {code}"))),
        (Some(0), None) => Err(End::Failed(format!("it ended by {status}"))),
        (Some(_), _) => Err(End::Stopped),
    }
}

pub(super) fn first_readable(files: &[BorrowedFd<'_>], limit_ms: u64) -> Option<usize> {
    let mut polled: Vec<_> = files.iter().map(|file| PollFd::new(*file, PollFlags::POLLIN)).collect();
    let limit = PollTimeout::try_from(limit_ms).unwrap_or(PollTimeout::MAX);
    while poll(&mut polled, limit) == Err(nix::errno::Errno::EINTR) {}
    polled.iter().position(|file| file.any() == Some(true))
}

pub(super) fn is_descendant(pid: u32) -> bool {
    let parent = |pid: &u32| LiveProcess::read(*pid).ok().map(|process| process.parent);
    std::iter::successors(Some(pid), parent).skip(1).take(1024).any(|ancestor| ancestor == std::process::id())
}
