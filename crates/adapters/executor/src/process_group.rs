//! Tracks the processes of a slot: by a cgroup, or by a session if there is none.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use muster_sys::cgroup::{Cgroups, allow_swap};
use muster_sys::process;
use muster_sys::session::signal_group;
use muster_sys::watchdog::adopted;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getsid};

/// How long to wait for killed processes to disappear.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// The cgroups of this worker; removed when it exits.
#[derive(Debug)]
pub(crate) struct WorkerGroup(Cgroups);

/// The name prefix of workers that are visible from here: process ids are only valid in this pid namespace.
pub(crate) fn prefix() -> Option<String> {
    let namespace = fs_err::read_link("/proc/self/ns/pid").ok()?;
    let number = namespace.to_string_lossy().chars().filter(char::is_ascii_digit).collect::<String>();
    Some(format!("worker-{number}-"))
}

impl WorkerGroup {
    /// `None` if this machine or this user has no cgroups.
    pub(crate) fn open() -> Option<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let (own, count) = (std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let scope = format!("{}{own}-{}-{count}", prefix()?, process::start_ticks(own).ok()?);
        let cgroups = Cgroups::detect(&scope).ok()?;
        let scope = Self(cgroups);
        scope.kill_leftovers();
        Some(scope)
    }

    /// Kills remaining processes of workers on this machine that were killed, including their watchdogs.
    pub(crate) fn kill_leftovers(&self) {
        let Some(prefix) = prefix() else { return };
        for name in self.0.siblings(&prefix) {
            let mut numbers = name.trim_start_matches(&prefix).split('-');
            let (pid, ticks) = (numbers.next().map(str::parse), numbers.next().map(str::parse));
            let (Some(Ok(pid)), Some(Ok(ticks))) = (pid, ticks) else { continue };
            if !process::is_alive(pid, ticks)
                && let Err(error) = Cgroups::detect(&name).and_then(|cgroups| cgroups.remove_all())
            {
                tracing::warn!(%error, name, "cannot remove the cgroups of a killed worker");
            }
        }
    }
}

impl Drop for WorkerGroup {
    fn drop(&mut self) {
        if let Err(error) = self.0.remove_all() {
            tracing::warn!(%error, "cannot remove this worker's cgroups; the next worker will");
        }
    }
}

/// The cgroup of one slot.
#[derive(Debug)]
pub(crate) struct SlotGroup {
    /// In the v2 hierarchy; programs are started in it.
    folder: File,
    path: PathBuf,
    /// Shows whether the cgroup has processes.
    events: File,
    memory: Option<Memory>,
}

#[derive(Debug)]
struct Memory {
    limit: PathBuf,
    /// Has the number of out-of-memory kills.
    events: File,
    killed: u64,
    /// With v1, only runs with a limit are added to its cgroup.
    join: Option<File>,
    limited: bool,
}

impl SlotGroup {
    pub(crate) fn new(scope: &WorkerGroup, number: usize) -> io::Result<Self> {
        let name = format!("slot-{number}");
        // Controllers cannot be delegated if the parent cgroup has processes; then there are no limits.
        if let Err(error) = scope.0.create(&name) {
            tracing::debug!(%error, "tasks have no memory limits");
        }
        let places = scope.0.places(&name);
        let unified = places.iter().find(|(controller, _)| controller.is_none());
        let Some((_, path)) = unified else { return Err(io::ErrorKind::Unsupported.into()) };
        let memory = places.iter().find(|(controller, _)| *controller == Some("memory"));
        let open = |path: &PathBuf| fs_err::File::open(path).map(|file| file.into_parts().0);
        let memory = match memory {
            Some((_, folder)) => Some(Memory {
                limit: folder.join("memory.limit_in_bytes"),
                events: open(&folder.join("memory.oom_control"))?,
                killed: 0,
                join: Some(fs_err::OpenOptions::new().write(true).open(folder.join("cgroup.procs"))?.into_parts().0),
                limited: false,
            }),
            None if path.join("memory.max").exists() => Some(Memory {
                limit: path.join("memory.max"),
                events: open(&path.join("memory.events"))?,
                killed: 0,
                join: None,
                limited: false,
            }),
            None => None,
        };
        Ok(Self { folder: open(path)?, events: open(&path.join("cgroup.events"))?, path: path.clone(), memory })
    }

    pub(crate) fn folder(&self) -> BorrowedFd<'_> {
        self.folder.as_fd()
    }

    pub(crate) fn joins(&self) -> Option<BorrowedFd<'_>> {
        let memory = self.memory.as_ref().filter(|memory| memory.limited)?;
        memory.join.as_ref().map(|file| file.as_fd())
    }

    pub(crate) fn can_limit_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// Applies to subsequent runs; 0 means no limit. Does nothing if the machine does not support limits.
    pub(crate) fn limit_memory(&mut self, bytes: u64) -> io::Result<()> {
        let Some(memory) = &mut self.memory else { return Ok(()) };
        if bytes == 0 && !memory.limited {
            return Ok(());
        }
        if let Some(folder) = memory.limit.parent().filter(|_| memory.limited != (bytes > 0)) {
            allow_swap(folder, bytes == 0)?;
        }
        memory.limited = bytes > 0;
        match (bytes, &memory.join) {
            (0, Some(_)) => Ok(()),
            (0, None) => fs_err::write(&memory.limit, "max"),
            _ => fs_err::write(&memory.limit, bytes.to_string()),
        }
    }

    /// Whether the kernel killed a process here for lack of memory since the last call.
    pub(crate) fn ran_out_of_memory(&mut self) -> bool {
        let Some(memory) = &mut self.memory else { return false };
        let mut bytes = [0; 256];
        let length = memory.events.read_at(&mut bytes, 0).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes[..length]);
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill ")).and_then(|count| count.parse().ok());
        let count = count.unwrap_or(memory.killed);
        std::mem::replace(&mut memory.killed, count) < count
    }

    /// Kills every process in the cgroup, and waits until they are gone. Does not use `cgroup.kill`: after that, Linux also kills
    /// processes that are started in the cgroup from outside later.
    pub(crate) fn clear(&self) {
        if !self.is_populated() {
            return;
        }
        let until = Instant::now() + END_TIMEOUT;
        // Frozen processes cannot fork, but can be killed.
        self.freeze(true);
        while self.is_populated() && Instant::now() < until {
            let listed = fs_err::read_to_string(self.path.join("cgroup.procs")).unwrap_or_default();
            for pid in listed.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 1) {
                kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
            }
            std::thread::sleep(Duration::from_micros(200));
        }
        self.freeze(false);
        if self.is_populated() {
            tracing::warn!(path = %self.path.display(), "cannot kill the processes of a task");
        }
    }

    fn freeze(&self, frozen: bool) {
        if let Err(error) = fs_err::write(self.path.join("cgroup.freeze"), if frozen { "1" } else { "0" }) {
            tracing::debug!(%error, "cannot freeze a cgroup");
        }
    }

    fn is_populated(&self) -> bool {
        let mut text = [0; 64];
        let count = self.events.read_at(&mut text, 0).unwrap_or_default();
        text[..count].windows(11).any(|words| words == b"populated 1")
    }
}

/// Kills the remaining processes of a run without a cgroup, whose leader has exited but was not reaped yet. They were
/// orphaned, and are recognised by their session, or by the `mark` in their environment.
pub(crate) fn clear_session(leader: Pid, mark: &str) {
    // The leader's pid is still reserved, so no other process is hit.
    signal_group(leader, libc::SIGKILL).ok();
    let until = Instant::now() + END_TIMEOUT;
    loop {
        let orphans = adopted();
        let ours: Vec<Pid> = orphans.iter().copied().filter(|orphan| is_of(*orphan, leader, mark)).collect();
        for orphan in &ours {
            kill(*orphan, Signal::SIGKILL).ok();
        }
        // All orphans that have exited must be reaped here, whatever run they belong to.
        for orphan in orphans {
            waitpid(orphan, Some(WaitPidFlag::WNOHANG)).ok();
        }
        if ours.is_empty() || Instant::now() > until {
            return;
        }
        std::thread::sleep(Duration::from_micros(200));
    }
}

fn is_of(orphan: Pid, leader: Pid, mark: &str) -> bool {
    let marked = || {
        let environment = fs_err::read(format!("/proc/{orphan}/environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
    };
    getsid(Some(orphan)) == Ok(leader) || marked()
}
