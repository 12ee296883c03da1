//! Watches, signals and ends a running command, without ever affecting another process with a reused id.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::time::Duration;

use muster_stdx::Backoff;
use muster_sys::launch::Launched;
use muster_sys::session::{End, Session, SessionError, live_groups, peek, pidfd_open, signal_group};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::timeout;

use crate::descriptor::watch;

const POLL_FIRST: Duration = Duration::from_millis(5);
const POLL_LONGEST: Duration = Duration::from_millis(250);
/// How long to wait for a process to end after SIGKILL.
const KILL_WAIT: Duration = Duration::from_secs(1);

/// Which process groups of a session are ended together with the command.
#[derive(Debug, Clone, Copy)]
pub enum Reach {
    /// All groups: a command without a terminal may create groups of its own, as `timeout` does.
    Session,
    /// The leader's group and the foreground group of the terminal. Background jobs of a shell on the terminal are left to
    /// the shell.
    Foreground(Option<Pid>),
}

/// The leader of a session and of a process group. It is not reaped before this value is dropped, so its id cannot be
/// reused and signals always reach the right process. Dropping this value kills a leader that is still running, with its
/// group.
#[derive(Debug)]
pub struct Process {
    pidfd: AsyncFd<OwnedFd>,
    group: Pid,
}

impl Process {
    pub fn start(session: Session, command: Command) -> Result<Self, SessionError> {
        let started = session.spawn(command)?;
        Self::of(Launched { pid: Pid::from_raw(started.child.id().cast_signed()), pidfd: started.pidfd })
    }

    /// It leads no group, so only `terminate` can end it.
    pub(crate) fn start_in_callers_group(mut command: Command) -> Result<Self, SessionError> {
        let mut child = command.spawn().map_err(SessionError::Program)?;
        let pid = Pid::from_raw(child.id().cast_signed());
        match pidfd_open(child.id()).and_then(|pidfd| watch(pidfd, Interest::READABLE)) {
            Ok(pidfd) => Ok(Self { pidfd, group: pid }),
            Err(error) => {
                child.kill().and_then(|()| child.wait()).ok();
                Err(SessionError::Watch(error))
            }
        }
    }

    pub fn of(Launched { pid: group, pidfd }: Launched) -> Result<Self, SessionError> {
        match watch(pidfd, Interest::READABLE) {
            Ok(pidfd) => Ok(Self { pidfd, group }),
            Err(error) => {
                // SIGKILL ends it, so the wait is short. The first error is the one to report.
                signal_or_log(group, libc::SIGKILL);
                waitpid(group, None).ok();
                Err(SessionError::Watch(error))
            }
        }
    }

    /// Waits until the leader has ended; returns at once if it has already ended.
    pub async fn ended(&self) -> io::Result<End> {
        loop {
            let mut ready = self.pidfd.readable().await?;
            if let Some(end) = self.peek()? {
                return Ok(end);
            }
            ready.clear_ready();
        }
    }

    /// The process id of the leader.
    pub fn id(&self) -> u32 {
        self.group.as_raw().cast_unsigned()
    }

    /// Sends a signal to the group. Does nothing if the group no longer exists.
    pub fn signal(&self, signal: i32) {
        signal_or_log(self.group, signal);
    }

    /// Sends SIGHUP to these groups.
    pub fn hang_up(&self, reach: Reach) {
        for group in self.live(reach) {
            signal_or_log(group, libc::SIGHUP);
            // A stopped process would not handle the signal.
            signal_or_log(group, libc::SIGCONT);
        }
    }

    /// Waits until these groups are empty; after the grace period, sends SIGKILL to the remaining processes.
    pub async fn end(&self, reach: Reach, grace: Duration) {
        // There is no event for an empty group, so this polls until the grace period ends.
        let mut backoff = Backoff::new(POLL_FIRST, POLL_LONGEST).within(grace);
        while let left = self.live(reach)
            && !left.is_empty()
        {
            if !backoff.wait().await {
                for group in left {
                    signal_or_log(group, libc::SIGKILL);
                }
                // A process that cannot be killed is stuck in the kernel.
                timeout(KILL_WAIT, self.ended()).await.ok();
                return;
            }
        }
    }

    /// Groups that contain a process of this session; a group in another session could have the same number.
    fn live(&self, reach: Reach) -> Vec<Pid> {
        let is_reached = |group: &Pid| match reach {
            Reach::Session => true,
            Reach::Foreground(foreground) => *group == self.group || Some(*group) == foreground,
        };
        match live_groups(self.group) {
            Ok(live) => live.into_iter().filter(is_reached).collect(),
            Err(error) => {
                tracing::debug!(%error, "cannot list processes");
                vec![self.group]
            }
        }
    }

    fn peek(&self) -> io::Result<Option<End>> {
        peek(self.group)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !matches!(self.peek(), Ok(Some(_))) {
            self.signal(libc::SIGKILL);
        }
        let leader = self.group;
        if waitpid(leader, Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive) {
            // It ends within moments, or is stuck in the kernel. The agent's only thread must not wait for it.
            let reaper = std::thread::Builder::new().name("reap".to_owned()).spawn(move || waitpid(leader, None));
            if let Err(error) = reaper {
                tracing::warn!(%error, "a killed process remains a zombie until the agent stops");
            }
        }
    }
}

fn signal_or_log(group: Pid, signal: i32) {
    if let Err(error) = signal_group(group, signal) {
        tracing::debug!(%group, signal, %error, "cannot signal a process group");
    }
}

/// The exit code in the convention of shells.
pub fn exit_code(end: End) -> i32 {
    match end {
        End::Code(code) => code,
        End::Signal(signal) => 128 + signal,
    }
}
