//! Starts a service, checks it, and stops it in an orderly way. Runs in the watchdog, which kills whatever this leaves.

use std::collections::BTreeSet;
use std::io::{self, PipeReader};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_failover::{CHECK_FAILURES, Kind};
use muster_stdx::{chain, read_at_most};
use muster_sys::process::signal_pidfd;
use muster_sys::session::{SessionChild, pidfd_open, signal_group};
use muster_sys::watchdog::adopted;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpgid};

use super::clock::now;
use super::commands::{Job, RUN_FOLDER};
use super::data::DataWatch;
use super::process::{End, account, finish, first_readable, is_descendant, run_script, spawn};
use super::unit::Unit;
use super::watchdog::{Notice, notify};
use super::{address, check, marks};

/// How long the successor of a daemon's main process may take to write the pid file.
const HANDOVER_MS: u64 = 1000;

/// A service that is being started or runs.
struct Supervised<'a> {
    job: &'a Job,
    /// Readable when the service is to stop.
    stop: BorrowedFd<'a>,
    was_started: bool,
    /// The process that was started, while it has not been waited for.
    child: Option<SessionChild>,
    /// The main process of a daemon or a unit.
    main: Option<OwnedFd>,
}

/// Returns why the service has ended. Its failures are ignored during `maintenance`.
pub(super) fn run(job: &Job, stop: &PipeReader, maintenance: &AtomicBool) -> String {
    let mut service = Supervised { job, stop: stop.as_fd(), was_started: false, child: None, main: None };
    job.note("starting");
    let started = service.start();
    let was_ready = started.is_ok();
    let end = started.err().unwrap_or_else(|| service.watch(maintenance));
    let reason = end.to_string();
    if end != End::Stopped {
        job.note(&reason);
        if was_ready {
            // The agent first stops the services that require this one.
            notify(&Notice::Failing);
            first_readable(&[service.stop], u64::MAX);
        }
    }
    marks::wait_for_dependents(job);
    if let Err(why) = service.stop() {
        marks::report(job, &format!("killed: {why}"));
    }
    reason
}

/// Runs the commands that stop a service in an orderly way, if it has any.
pub(super) fn stop_by_command(job: &Job) -> Result<(), String> {
    let stopped = match (Unit::of(job)?, job.stop_script()) {
        (Some(unit), _) => unit.stop(),
        (None, Some(script)) => run_script(job, &script, job.program.stop_timeout_ms),
        (None, None) => Ok(()),
    };
    stopped.map_err(|reason| format!("its stop command failed: {reason}"))
}

impl Supervised<'_> {
    fn start(&mut self) -> Result<(), End> {
        let (job, program) = (self.job, &self.job.program);
        if let Some(name) = program.secrets.values().find(|name| !job.secrets.contains_key(*name)) {
            return Err(End::Failed(format!("this node does not have the secret `{name}`; `muster up` sends it")));
        }
        prepare(job).map_err(|error| format!("cannot prepare its start: {}", chain(&error)))?;
        marks::set_started(job);
        self.was_started = true;
        let (child, until) = (spawn(job, &job.start_words())?, now() + program.start_timeout_ms);
        if matches!(program.kind, Kind::Unit { .. } | Kind::Ocf { .. }) {
            finish(child, program.start_timeout_ms, Some(self.stop))?;
            self.monitor_unit()?;
        } else {
            self.child = Some(child);
        }
        let mut pause_ms = 2;
        while let Err(reason) = self.find_daemon().map_err(End::Failed).and_then(|()| check::run(job, self.stop)) {
            if now() >= until {
                return Err(End::Failed(format!("it was not ready in time: {reason}")));
            }
            self.wait(pause_ms)?;
            pause_ms = (pause_ms * 2).min(200);
        }
        self.wait(0)?;
        notify(&Notice::Ready);
        Ok(())
    }

    /// Returns why the service must stop.
    fn watch(&mut self, maintenance: &AtomicBool) -> End {
        let (program, mut failures) = (&self.job.program, 0);
        let mut data = DataWatch::default();
        let is_unsupervised = || maintenance.load(Ordering::Relaxed);
        loop {
            let mut result = self.wait(program.check_interval_ms);
            while is_unsupervised() {
                if first_readable(&[self.stop], 100).is_some() {
                    return End::Stopped;
                }
                failures = 0;
            }
            // A unit may have been started again by hand.
            if result == Err(End::MainExited) {
                result = self.follow_main();
            }
            if let Err(reason) = result {
                return reason;
            }
            let checked =
                data.check(self.job).map_err(End::Failed).and_then(|()| self.monitor()).map(|()| self.check());
            failures = if matches!(checked, Ok(Ok(()))) { 0 } else { failures + 1 };
            match checked {
                _ if is_unsupervised() => {}
                Err(reason) => return reason,
                Ok(Err(reason)) if failures >= program.options.check_failures.unwrap_or(CHECK_FAILURES) => {
                    return reason;
                }
                Ok(_) => {}
            }
        }
    }

    fn check(&self) -> Result<(), End> {
        // Restores the address if it was removed, and corrects neighbours that have missed the first announcement.
        self.job.program.address.map_or(Ok(()), |ip| address::add(ip, drop)).map_err(|error| error.to_string())?;
        check::run(self.job, self.stop)
    }

    fn monitor(&mut self) -> Result<(), End> {
        match self.job.monitor_script() {
            Some(script) => check::script(self.job, &script, self.stop, "it is no longer running"),
            None => Ok(self.monitor_unit()?),
        }
    }

    fn monitor_unit(&mut self) -> Result<(), String> {
        // While systemd does not answer, as during its own update, the main process is still watched.
        let Ok(Some(unit)) = Unit::of(self.job) else { return Ok(()) };
        notify(&Notice::StopCommands(unit.has_stop_commands()));
        self.main = unit.main_pid().and_then(open_running).or(self.main.take());
        unit.monitor()
    }

    /// Fails if something is left that must be killed.
    fn stop(&mut self) -> Result<(), String> {
        let (job, program) = (self.job, &self.job.program);
        let until = now() + program.stop_timeout_ms;
        let is_plain = matches!(program.kind, Kind::Command { .. } | Kind::Daemon { .. });
        if !self.was_started || (is_plain && self.child.is_none() && self.main.is_none()) {
            // Waiting for the processes that a crash has left would delay the restart.
            return Ok(());
        }
        match stop_by_command(job) {
            Err(reason) if is_plain => job.note(&reason),
            result => result?,
        }
        let signal = program.options.stop_signal.as_ref().and_then(|name| name.parse().ok()).unwrap_or(Signal::SIGTERM);
        let late = || format!("it did not stop within {} ms", program.stop_timeout_ms);
        if let Some(main) = self.read_pid_file().or(self.main.take()) {
            signal_pidfd(main.as_fd(), signal as i32).ok();
            first_readable(&[main.as_fd()], until.saturating_sub(now())).ok_or_else(late)?;
        }
        let group = self.child.as_ref().map(|started| Pid::from_raw(started.child.id().cast_signed()));
        if let Some((group, mut started)) = group.zip(self.child.take()) {
            signal_group(group, signal as i32).ok();
            first_readable(&[started.pidfd.as_fd()], until.saturating_sub(now())).ok_or_else(late)?;
            started.child.wait().ok();
        }
        stop_orphans(signal, group, until).then_some(()).ok_or_else(late)
    }

    /// Fails at once if the service ends or is to stop.
    fn wait(&mut self, ms: u64) -> Result<(), End> {
        let child = self.child.as_ref().map(|child| child.pidfd.as_fd());
        let watched: Vec<_> =
            [Some(self.stop), child, self.main.as_ref().map(OwnedFd::as_fd)].into_iter().flatten().collect();
        match (first_readable(&watched, ms), child.is_some()) {
            (None, _) => Ok(()),
            (Some(0), _) => Err(End::Stopped),
            (Some(1), true) => {
                let ended = self.child.take().map_or(Ok(()), |child| finish(child, 0, None));
                ended.and_then(|()| {
                    self.job.pid_file().map(drop).ok_or_else(|| End::Failed("it ended with exit code 0".to_owned()))
                })
            }
            (Some(_), _) => {
                self.main = None;
                Err(End::MainExited)
            }
        }
    }

    /// Finds the process to which the main one has handed over.
    fn follow_main(&mut self) -> Result<(), End> {
        let until = now() + HANDOVER_MS;
        self.monitor_unit().ok();
        while self.find_daemon().is_err() && !orphans().is_empty() && now() < until {
            self.wait(20)?;
        }
        self.main.as_ref().map(drop).ok_or(End::MainExited)
    }

    fn find_daemon(&mut self) -> Result<(), String> {
        let Some(path) = self.job.pid_file().filter(|_| self.main.is_none()) else { return Ok(()) };
        self.main = self.read_pid_file();
        self.main.as_ref().map(drop).ok_or_else(|| format!("{} does not name one of its processes", path.display()))
    }

    /// The daemon's user can write the file, so only a descendant of this process is accepted.
    fn read_pid_file(&self) -> Option<OwnedFd> {
        let path = self.job.pid_file().filter(|path| path.is_file())?;
        let text = read_at_most(fs_err::File::open(path).ok()?, 64).ok()??;
        let pid = String::from_utf8(text).ok()?.trim().parse().ok()?;
        open_running(pid).filter(|_| is_descendant(pid))
    }
}

fn open_running(pid: u32) -> Option<OwnedFd> {
    pidfd_open(pid).ok().filter(|process| first_readable(&[process.as_fd()], 0).is_none())
}

/// The running processes of the service whose parents have ended.
fn orphans() -> Vec<Pid> {
    loop {
        let all = adopted();
        // One that has just ended may have left further ones.
        if all.iter().all(|pid| waitpid(*pid, Some(WaitPidFlag::WNOHANG)) == Ok(WaitStatus::StillAlive)) {
            return all;
        }
    }
}

/// Gives each orphan the signal once; `group` has had it. Returns whether all have ended in time.
fn stop_orphans(signal: Signal, group: Option<Pid>, until: u64) -> bool {
    let mut signalled = BTreeSet::new();
    loop {
        let left = orphans();
        if left.is_empty() || now() >= until {
            return left.is_empty();
        }
        for pid in left.into_iter().filter(|pid| getpgid(Some(*pid)).ok() != group && signalled.insert(*pid)) {
            kill(pid, signal).ok();
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn prepare(job: &Job) -> io::Result<()> {
    let folder = job.run_folder();
    if matches!(job.program.kind, Kind::Daemon { .. } | Kind::Unit { .. }) {
        fs_err::create_dir_all(&folder)?;
        fs_err::set_permissions(RUN_FOLDER, std::fs::Permissions::from_mode(0o755))?;
        let ids = account(job).map_err(io::Error::other)?.ids;
        std::os::unix::fs::chown(&folder, Some(ids.uid), Some(ids.gid))?;
    }
    let unannounced = |error| job.note(&format!("cannot announce its address: {error}"));
    job.program.address.map_or(Ok(()), |ip| address::add(ip, unannounced))?;
    if matches!(job.program.kind, Kind::Unit { .. }) {
        let unit = Unit::of(job).and_then(|unit| unit.ok_or_else(|| "this node does not run systemd".to_owned()));
        let unit = unit.map_err(io::Error::other)?;
        unit.guard()?;
        unit.note_dependencies().map_err(io::Error::other)?;
        unit.prepare()?;
    }
    Ok(())
}
