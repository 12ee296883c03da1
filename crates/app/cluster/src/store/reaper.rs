//! Starts, finds and notifies the process that removes expired clusters.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use muster_app::paths::Paths;
use muster_stdx::{FileLock, LockMode};
use muster_sys::process;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::store::migrations::preview;
use crate::store::migrations::reaper::stop_if_earlier;

const END_TIMEOUT: Duration = Duration::from_secs(5);

/// The process may run for a long time, so it gets only these variables and those of a shared database, and no other passwords.
const ENVIRONMENT: [&str; 23] = [
    "AWS_CA_BUNDLE",
    "AWS_CONFIG_FILE",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_SHARED_CREDENTIALS_FILE",
    "HOME",
    "LOGNAME",
    "MUSTER_CALLER",
    "MUSTER_DIRECT",
    "MUSTER_FROM_ELSEWHERE",
    "MUSTER_IMAGES",
    "MUSTER_LOG",
    "OS_CACERT",
    "OS_CLIENT_CONFIG_FILE",
    "PATH",
    "SSH_AUTH_SOCK",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "SUDO_USER",
    "USER",
    "XDG_CACHE_HOME",
    "XDG_CONFIG_HOME",
    "XDG_RUNTIME_DIR",
    "XDG_STATE_HOME",
];

/// The process that holds the lock.
#[derive(Debug, Serialize, Deserialize)]
pub struct Identity {
    pub pid: u32,
    pub(crate) start_ticks: u64,
    /// That of its program; `None` if it was not recorded.
    pub(crate) version: Option<String>,
}

pub(crate) fn lock_file(paths: &Paths) -> PathBuf {
    paths.state.join("reaper.lock")
}

/// Takes the lock; `None` if another process holds it.
pub fn take(path: &Path) -> io::Result<Option<FileLock>> {
    loop {
        let file = fs_err::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let Some(file) = FileLock::try_acquire(file, LockMode::Exclusive)? else { return Ok(None) };
        if fs_err::metadata(path).is_ok_and(|found| file.metadata().is_ok_and(|own| own.ino() == found.ino())) {
            return Ok(Some(file));
        }
    }
}

/// Starts the process that removes expired clusters, unless it is running.
pub fn ensure(paths: &Paths) -> io::Result<()> {
    // The new process would convert the state.
    if preview::folder()?.is_some() {
        return Ok(());
    }
    stop_if_earlier(paths)?;
    match take(&lock_file(paths))? {
        None => Ok(()),
        Some(lock) => {
            drop(lock);
            start(paths)
        }
    }
}

/// Like `ensure`, but also makes the process check again immediately, because an expiry has changed.
pub fn call(paths: &Paths) -> io::Result<()> {
    stop_if_earlier(paths)?;
    match take(&lock_file(paths))? {
        None => wake(paths),
        Some(lock) => {
            drop(lock);
            start(paths)
        }
    }
}

/// Gives the process the state's new place.
pub(crate) fn restart(paths: &Paths) -> io::Result<()> {
    let is_needed = lock_file(paths).exists();
    if let Some(running) = holder(paths)?.filter(|running| running.pid != std::process::id()) {
        stop(paths, &running)?;
    }
    if is_needed { ensure(paths) } else { Ok(()) }
}

/// Waits a short time for its lock to become free.
pub(crate) fn stop(paths: &Paths, running: &Identity) -> io::Result<()> {
    // It may have ended just now.
    kill(Pid::from_raw(running.pid.cast_signed()), Signal::SIGTERM).ok();
    let until = Instant::now() + END_TIMEOUT;
    while take(&lock_file(paths))?.is_none() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

pub(crate) fn wake(paths: &Paths) -> io::Result<()> {
    if let Some(holder) = holder(paths)? {
        // The process may be exiting at this moment, in which case there is nothing to notify.
        kill(Pid::from_raw(holder.pid.cast_signed()), Signal::SIGUSR1).ok();
    }
    Ok(())
}

/// Returns the process if it is running. A process that has just taken the lock has not written its identity yet, but will
/// check all clusters anyway.
pub fn holder(paths: &Paths) -> io::Result<Option<Identity>> {
    let text = match fs_err::read(lock_file(paths)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result?,
    };
    let holder = serde_json::from_slice::<Identity>(&text).ok();
    Ok(holder.filter(|holder| process::is_alive(holder.pid, holder.start_ticks)))
}

/// If two are started at the same time, the lock decides which one continues.
pub fn start(paths: &Paths) -> io::Result<()> {
    let log = muster_stdx::append_private(&log_file(paths))?;
    let mut command = std::process::Command::new(std::env::current_exe()?);
    command.arg("reaper").arg(&paths.state).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.into_parts().0);
    let kept = std::env::vars_os().filter(|(name, _)| ENVIRONMENT.iter().any(|kept| name == kept));
    let mut of_store = std::collections::BTreeMap::new();
    crate::store::backend::pass_on(&mut of_store);
    command.env_clear().envs(kept).envs(of_store);
    std::os::unix::process::CommandExt::arg0(&mut command, "muster");
    command.spawn().map(drop)
}

pub(crate) fn log_file(paths: &Paths) -> PathBuf {
    paths.state.join("reaper.log")
}
