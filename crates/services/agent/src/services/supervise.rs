//! Starts a service, checks it, and stops it in an orderly way. Runs in the watchdog, which kills whatever this leaves.

use std::io::{self, PipeReader};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use muster_failover::{Check, Kind};
use muster_stdx::{append_private, chain, read_at_most, shorten_log, write_whole};
use muster_sys::process::signal_pidfd;
use muster_sys::session::{Session, SessionChild, SessionError, pidfd_open, signal_group, why_not_executed};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::Pid;

use super::commands::{Job, RUN_FOLDER, quoted, shell};
use super::watchdog::{Notice, notify};
use super::{address, now};
use crate::exec::Account;

/// A service has failed when its check has failed this many times in a row.
const CHECK_FAILURES_MAX: u32 = 3;
const CHECK_TIMEOUT_MS: u64 = 10_000;
const STOPPED: &str = "it was stopped";

/// A service that is being started or runs.
struct Supervised<'a> {
    job: &'a Job,
    /// Readable when the service is to stop.
    stop: BorrowedFd<'a>,
    /// The process that was started, while it has not been waited for.
    child: Option<SessionChild>,
    /// The main process of a daemon or a unit.
    main: Option<OwnedFd>,
}

/// Returns why the service has ended.
pub(super) fn run(job: &Job, stop: &PipeReader) -> String {
    let mut service = Supervised { job, stop: stop.as_fd(), child: None, main: None };
    job.note("starting");
    let Err(reason) = service.start().and_then(|()| service.watch());
    if reason == STOPPED {
        service.stop();
    } else {
        job.note(&reason);
    }
    reason
}

/// Runs a script with the time limit for stopping the service.
pub(super) fn run_script(job: &Job, script: &str) -> Result<(), String> {
    finish(spawn(job, &shell(script))?, job.program.stop_timeout_ms, None)
}

impl Supervised<'_> {
    fn start(&mut self) -> Result<(), String> {
        let (job, program) = (self.job, &self.job.program);
        if let Some(name) = program.secrets.values().find(|name| !job.secrets.contains_key(*name)) {
            return Err(format!("this node does not have the secret `{name}`; `muster up` sends it"));
        }
        prepare(job).map_err(|error| format!("cannot prepare its start: {}", chain(&error)))?;
        let (child, until) = (spawn(job, &job.start_words())?, now() + program.start_timeout_ms);
        if job.monitor_script().is_some() {
            finish(child, program.start_timeout_ms, Some(self.stop))?;
            self.main = main_of_unit(&program.kind);
        } else {
            self.child = Some(child);
        }
        let mut pause_ms = 2;
        while let Err(reason) = self.find_daemon().and_then(|()| self.check()) {
            if now() >= until {
                return Err(format!("it was not ready in time: {reason}"));
            }
            self.wait(pause_ms)?;
            pause_ms = (pause_ms * 2).min(200);
        }
        self.wait(0)?;
        notify(&Notice::Ready);
        Ok(())
    }

    fn watch(&mut self) -> Result<std::convert::Infallible, String> {
        let mut failures = 0;
        loop {
            self.wait(self.job.program.check_interval_ms)?;
            if let Some(address) = self.job.program.address {
                // Restores it if it was removed, and corrects neighbours that have missed the first announcement.
                address::add(address).map_err(|error| error.to_string())?;
            }
            if let Some(script) = self.job.monitor_script() {
                self.run(&script).map_err(|reason| stopped_or(reason, "it is no longer running"))?;
            }
            match self.check() {
                Ok(()) => failures = 0,
                Err(reason) if failures + 1 == CHECK_FAILURES_MAX => return Err(reason),
                Err(_) => failures += 1,
            }
        }
    }

    fn stop(&mut self) {
        let job = self.job;
        if let Some(script) = job.stop_script() {
            return run_script(job, &script).unwrap_or_else(|reason| job.note(&format!("stopping failed: {reason}")));
        }
        if let Some(main) = &self.main {
            signal_pidfd(main.as_fd(), libc::SIGTERM).ok();
            first_readable(&[main.as_fd()], job.program.stop_timeout_ms);
            return;
        }
        let Some(mut child) = self.child.take() else { return };
        let (group, until) = (Pid::from_raw(child.child.id().cast_signed()), now() + job.program.stop_timeout_ms);
        signal_group(group, libc::SIGTERM).ok();
        first_readable(&[child.pidfd.as_fd()], job.program.stop_timeout_ms);
        // A shell ends before the program that it has started.
        while child.child.try_wait().is_ok() && signal_group(group, 0).is_ok() && now() < until {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Fails at once if the service ends or is to stop.
    fn wait(&mut self, ms: u64) -> Result<(), String> {
        shorten_log(&self.job.log).ok();
        let child = self.child.as_ref().map(|child| child.pidfd.as_fd());
        let watched: Vec<_> =
            [Some(self.stop), child, self.main.as_ref().map(OwnedFd::as_fd)].into_iter().flatten().collect();
        match (first_readable(&watched, ms), child.is_some()) {
            (None, _) => Ok(()),
            (Some(0), _) => Err(STOPPED.to_owned()),
            (Some(1), true) => {
                let ended = self.child.take().map_or(Ok(()), |child| finish(child, 0, None));
                ended.and_then(|()| self.job.pid_file().map(drop).ok_or_else(|| "it ended with exit code 0".to_owned()))
            }
            (Some(_), _) => Err("its main process has ended".to_owned()),
        }
    }

    /// Reads the pid file of a daemon, which its user can write: only a descendant of this process is accepted.
    fn find_daemon(&mut self) -> Result<(), String> {
        let Some(path) = self.job.pid_file().filter(|_| self.main.is_none()) else { return Ok(()) };
        let text = path.is_file().then(|| read_at_most(fs_err::File::open(&path).ok()?, 64).ok()?).flatten();
        let pid = text.and_then(|text| String::from_utf8(text).ok()?.trim().parse().ok());
        self.main = pid.and_then(|pid| pidfd_open(pid).ok().filter(|_| is_descendant(pid)));
        self.main.as_ref().map(drop).ok_or_else(|| format!("{} does not name one of its processes", path.display()))
    }

    fn check(&self) -> Result<(), String> {
        match &self.job.program.check {
            None => Ok(()),
            Some(Check::Command(script)) => self.run(script).map_err(|reason| stopped_or(reason, "its check failed")),
            Some(Check::Port(port)) => {
                let addresses = self.job.program.address.into_iter().chain([Ipv4Addr::LOCALHOST]).chain(address::own());
                let is_open =
                    |ip| TcpStream::connect_timeout(&SocketAddr::from((ip, *port)), Duration::from_secs(1)).is_ok();
                addresses
                    .into_iter()
                    .any(is_open)
                    .then_some(())
                    .ok_or_else(|| format!("nothing listens on port {port}"))
            }
        }
    }

    fn run(&self, script: &str) -> Result<(), String> {
        finish(spawn(self.job, &shell(script))?, CHECK_TIMEOUT_MS, Some(self.stop))
    }
}

fn stopped_or(reason: String, what: &str) -> String {
    if reason == STOPPED { reason } else { format!("{what}: {reason}") }
}

/// The user of the service's commands. That of a container exists only inside it.
fn account(job: &Job) -> Result<Account, String> {
    match job.program.user.as_ref().filter(|_| !matches!(job.program.kind, Kind::Container { .. })) {
        Some(user) => Account::find(user).ok_or_else(|| format!("this node has no user `{user}`")),
        None => Ok(Account::own()),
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
    if let Kind::Unit { name } = &job.program.kind {
        prepare_unit(job, name, &folder.join("environment"))?;
    }
    job.program.address.map_or(Ok(()), address::add)
}

/// Gives a unit its variables and our log, and keeps systemd from restarting it without a lease.
fn prepare_unit(job: &Job, unit: &str, variables: &Path) -> io::Result<()> {
    let escaped = |value: &str| {
        ["\\", "\"", "$", "`"].iter().fold(value.to_owned(), |text, sign| text.replace(sign, &format!("\\{sign}")))
    };
    let lines: Vec<String> =
        job.environment().iter().map(|(name, value)| format!("{name}=\"{}\"\n", escaped(value))).collect();
    write_whole(variables, lines.concat().as_bytes(), 0o600)?;
    let (variables, log) = (variables.display(), job.log.display());
    let settings = format!(
        "[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestart=no\nEnvironmentFile=-{variables}\n\
         StandardOutput=append:{log}\nStandardError=inherit\n"
    );
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(io::Error::other("this node does not run systemd"));
    }
    let folder = PathBuf::from(format!("/run/systemd/system/{unit}.d"));
    let file = folder.join("muster-service.conf");
    if fs_err::read_to_string(&file).is_ok_and(|found| found == settings) {
        return Ok(());
    }
    fs_err::create_dir_all(&folder)?;
    write_whole(&file, settings.as_bytes(), 0o644)?;
    // A unit that starts at boot would run on every node.
    let script = format!("systemctl disable --quiet -- {} 2>/dev/null; systemctl daemon-reload", quoted(unit));
    run_script(job, &script).map_err(io::Error::other)
}

fn main_of_unit(kind: &Kind) -> Option<OwnedFd> {
    let Kind::Unit { name } = kind else { return None };
    let shown = Command::new("systemctl").args(["show", "--property=MainPID", "--value", "--", name]).output().ok()?;
    pidfd_open(String::from_utf8_lossy(&shown.stdout).trim().parse().ok()?).ok()
}

fn spawn(job: &Job, words: &[String]) -> Result<SessionChild, String> {
    let (account, (program, arguments)) = (account(job)?, words.split_first().ok_or("its command is empty")?);
    shorten_log(&job.log).ok();
    let log = || append_private(&job.log).map_or_else(|_| Stdio::null(), |log| log.into_parts().0.into());
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(account.environment()).envs(job.environment());
    command.stdin(Stdio::null()).stdout(log()).stderr(log());
    let is_outside = matches!(job.program.kind, Kind::Command { .. } | Kind::Daemon { .. });
    let folder = job.program.cwd.as_deref().filter(|_| is_outside).unwrap_or("/");
    let session = Session { user: account.to_become(), folder: Some(folder.into()), ..Session::default() };
    session.spawn(command).map_err(|error| match error {
        SessionError::Program(error) => why_not_executed(&error, program),
        SessionError::Folder(error) => format!("cannot enter {folder}: {error}"),
        error => chain(&error),
    })
}

/// Waits for a command. Kills it when the time is over or `stop` is readable.
fn finish(started: SessionChild, limit_ms: u64, stop: Option<BorrowedFd<'_>>) -> Result<(), String> {
    let SessionChild { mut child, pidfd } = started;
    let first = first_readable(&[pidfd.as_fd()].into_iter().chain(stop).collect::<Vec<_>>(), limit_ms);
    if first != Some(0) {
        signal_group(Pid::from_raw(child.id().cast_signed()), libc::SIGKILL).ok();
    }
    let status = child.wait().map_err(|error| error.to_string())?;
    match (first, status.code()) {
        (None, _) => Err(format!("it did not end within {limit_ms} ms")),
        (Some(0), Some(0)) => Ok(()),
        (Some(0), Some(code)) => Err(format!("it ended with exit code {code}")),
        (Some(0), None) => Err(format!("it ended by {status}")),
        (Some(_), _) => Err(STOPPED.to_owned()),
    }
}

fn first_readable(files: &[BorrowedFd<'_>], limit_ms: u64) -> Option<usize> {
    let mut polled: Vec<_> = files.iter().map(|file| PollFd::new(*file, PollFlags::POLLIN)).collect();
    let limit = PollTimeout::try_from(limit_ms).unwrap_or(PollTimeout::MAX);
    while poll(&mut polled, limit) == Err(nix::errno::Errno::EINTR) {}
    polled.iter().position(|file| file.any() == Some(true))
}

fn is_descendant(pid: u32) -> bool {
    let parent = |pid: &u32| {
        let stat = fs_err::read(format!("/proc/{pid}/stat")).ok()?;
        String::from_utf8_lossy(&stat).rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
    };
    std::iter::successors(Some(pid), parent).skip(1).take(1024).any(|ancestor| ancestor == std::process::id())
}
