//! Keeps what watchdogs must know of each other in files below `/run`, which outlast the agent but not a reboot. Starts and
//! incidents are also noted next to the logs. A service does not fail if these files cannot be written.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_failover::Incident;
use muster_stdx::{FileLock, LockMode, append_private, create_private_dir, write_whole};
use muster_types::Timestamp;

use super::clock::now;
use super::commands::{Job, RUN_FOLDER};

pub(super) const FOLDER: &str = "/run/muster-services/.watchdogs";
/// The time that an earlier watchdog gets beyond the limits of its service.
const PREDECESSOR_MS: u64 = 10_000;
/// How long an incident of an earlier boot is shown.
const INCIDENT_KEPT_MS: u64 = 7 * 24 * 3_600_000;

fn path(service: &str, kind: &str) -> PathBuf {
    Path::new(FOLDER).join(format!("{service}.{kind}"))
}

fn open(service: &str, kind: &str) -> Option<File> {
    Some(append_private(&path(service, kind)).ok()?.into_parts().0)
}

/// `None` if the time is over, or the file cannot be opened.
fn lock_within(service: &str, kind: &str, limit_ms: u64) -> Option<FileLock> {
    let until = now() + limit_ms;
    loop {
        let lock = FileLock::try_acquire(open(service, kind)?, LockMode::Exclusive).ok().flatten();
        if lock.is_some() || now() >= until {
            return lock;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits for an earlier watchdog of the service. Returns the locks that this one holds until its last process ends.
pub(super) fn lock(job: &Job) -> Vec<File> {
    fs_err::create_dir_all(RUN_FOLDER).ok();
    create_private_dir(Path::new(FOLDER)).ok();
    let limit_ms = job.program.stop_timeout_ms + job.dependents_ms + PREDECESSOR_MS;
    let own = lock_within(&job.service, "lock", limit_ms);
    let required = job.requires.iter().filter_map(|other| open(other, "required"));
    let required = required.filter_map(|file| FileLock::acquire(file, LockMode::Shared).ok());
    required.chain(own).map(FileLock::into_file).collect()
}

/// The services that have had a watchdog since the boot.
pub(super) fn watched_services() -> Vec<String> {
    let entries = fs_err::read_dir(FOLDER).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".lock")?.to_owned())).collect()
}

pub(super) fn wait_for_watchdog(service: &str) {
    drop(open(service, "lock").map(|file| FileLock::acquire(file, LockMode::Shared)));
}

/// Orders stops that the agent does not order: after the end of a lease, or of the agent itself.
pub(super) fn wait_for_dependents(job: &Job) {
    lock_within(&job.service, "required", job.dependents_ms);
}

/// The copy of a mark that outlasts a reboot.
fn on_disk(job: &Job, kind: &str) -> PathBuf {
    job.log.with_extension(kind)
}

pub(super) fn set_started(job: &Job) {
    open(&job.service, "started");
    append_private(&on_disk(job, "started")).ok();
}

pub(super) fn set_stopped(job: &Job) {
    fs_err::remove_file(on_disk(job, "started")).ok();
    for kind in ["dependencies", "cause", "started"] {
        fs_err::remove_file(path(&job.service, kind)).ok();
    }
}

/// Whether a watchdog has started the service, and none has seen its end.
pub(super) fn is_started(job: &Job) -> bool {
    path(&job.service, "started").exists()
}

/// The same, including earlier boots.
pub(super) fn was_started(job: &Job) -> bool {
    on_disk(job, "started").exists()
}

/// Notes what is to be reported when the service has stopped, for whichever process finishes the stop. Empty: nothing.
pub(super) fn set_cause(job: &Job, cause: &str) {
    fs_err::write(path(&job.service, "cause"), cause).ok();
}

/// `None`: no forced stop has begun.
pub(super) fn cause(job: &Job) -> Option<String> {
    fs_err::read_to_string(path(&job.service, "cause")).ok()
}

/// Notes the units that the service's unit starts, and that stop with it.
pub(super) fn set_dependencies(job: &Job, units: &[&str]) {
    fs_err::write(path(&job.service, "dependencies"), units.join("\n")).ok();
}

pub(super) fn dependencies(job: &Job) -> Vec<String> {
    fs_err::read_to_string(path(&job.service, "dependencies")).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Reports an incident in the status of the node and in the log of the service.
pub(super) fn report(job: &Job, text: &str) {
    let content = format!("{} {text}", time_ms());
    // The disk may be full.
    for file in [path(&job.service, "incident"), on_disk(job, "incident")] {
        write_whole(&file, content.as_bytes(), 0o600).ok();
    }
    job.note(text);
}

/// The last incident of each service. `logs`: the folder of their logs.
pub(super) fn incidents(logs: &Path) -> BTreeMap<String, Incident> {
    let read = |entry: fs_err::DirEntry| {
        let service = entry.file_name().to_str()?.strip_suffix(".incident")?.to_owned();
        let content = fs_err::read_to_string(entry.path()).ok()?;
        let (at, text) = content.split_once(' ')?;
        let at = at.parse().ok()?;
        Some((service, Incident { at, age_ms: time_ms().saturating_sub(at), text: text.to_owned() }))
    };
    let list = |folder: &Path| fs_err::read_dir(folder).into_iter().flatten().flatten().filter_map(read);
    let mut all: BTreeMap<_, _> = list(logs).filter(|(_, incident)| incident.age_ms < INCIDENT_KEPT_MS).collect();
    all.extend(list(Path::new(FOLDER)));
    all
}

fn time_ms() -> u64 {
    Timestamp::now().as_millisecond().unsigned_abs()
}
