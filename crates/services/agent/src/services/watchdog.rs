//! `muster service-watchdog`: runs one service, and kills it when its lease ends.
//!
//! It consists of three processes. The innermost runs the service and keeps the time; the two around it adopt its orphans, and
//! enforce the lease if it hangs. Whichever two are killed, the third one stops the service. The agent writes a `Job` and then
//! each `Lease` to standard input, and reads `Notice`s from standard output, as lines of JSON.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use muster_failover::LEFT_ACTIVE;
use muster_stdx::{Backoff, shorten_log};
use muster_sys::watchdog::{self, Guarded, adopt_orphans, adopted, end_descendants};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::clock::now;
use super::commands::Job;
use super::process::run_script;
use super::unit::Unit;
use super::{address, check, marks, supervise};

/// Timers stand still during suspend, so the clock is read at least this often.
const LOOK_MS: u64 = 100;
/// The outer processes act this long after the innermost should have.
const BACKSTOP_MS: u64 = 50;
/// Units, containers and OCF resources are stopped by commands, which need time.
const STOP_COMMAND_MS: u64 = 300;
const LOG_INTERVAL: Duration = Duration::from_millis(200);
const FAILED: u8 = 70;
/// The exit code of the innermost process when the lease has ended.
const EXPIRED: i32 = 2;
const WATCHDOG_LOST: &str = "killed: its watchdog was killed, or its lease has expired";

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Lease {
    /// Zero orders the watchdog to kill the service.
    pub(super) until: u64,
    pub(super) is_stopping: bool,
    pub(super) is_in_maintenance: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Notice {
    Ready,
    /// It has failed, and waits for the order to stop.
    Failing,
    /// Whether its unit has any.
    StopCommands(bool),
    /// Whether it was found running without a lease.
    Found(bool),
    Ended(String),
    /// Nothing of the service is left.
    Clean,
}

/// Runs on a thread of its own. Its result is the last input that it sends.
type ThreadWork = Box<dyn FnOnce(&SyncSender<Input>) -> Input + Send>;

enum Input {
    Lease(Lease),
    End(String),
    AgentGone,
    /// The process around this one has died, or is about to.
    Unguarded,
}

/// Must be called while the process has a single thread. Returns the exit code.
pub fn run_watchdog() -> u8 {
    let (Some(job), Some(lease)) = (read_line::<Job>(), read_line::<Lease>()) else { return FAILED };
    let job = Arc::new(job);
    let _locks = marks::lock(&job);
    if job.fence.is_none() {
        stop_unleased(&job);
        return 0;
    }
    let code = watchdog::run(None, |outer| {
        let code = watchdog::run(Some(&outer), |guarded| enforce_lease(&job, lease, guarded));
        // The outer process would otherwise interrupt a slow stop at the end of the lease, and begin it again.
        outer
            .deadline
            .set(Duration::from_millis(now() + job.dependents_ms + job.program.cleanup_ms() + STOP_COMMAND_MS));
        match code {
            Ok(0) => clean(&job, None),
            Ok(EXPIRED) => clean(&job, Some("killed: its lease has expired")),
            _ => clean(&job, Some(WATCHDOG_LOST)),
        }
        0
    });
    if !matches!(code, Ok(0)) {
        clean(&job, Some(WATCHDOG_LOST));
    }
    0
}

/// Stops what runs without a lease: what a killed watchdog has left, or what a package or a person has started.
fn stop_unleased(job: &Job) {
    if marks::is_started(job) {
        kill_strays(job);
        return clean(job, Some(WATCHDOG_LOST));
    }
    if marks::was_started(job) {
        marks::report(job, "killed: its node went down before it had stopped");
        marks::set_stopped(job);
    }
    let unit = Unit::of(job).ok().flatten();
    if let Some(Err(error)) = unit.as_ref().map(Unit::guard) {
        marks::report(job, &format!("not protected against starts without a lease: {error}"));
    }
    let active = unit.filter(|unit| !unit.is_stopped());
    let is_running = active.is_some()
        || job.monitor_script().is_some_and(|script| {
            run_script(job, &format!("exec >/dev/null 2>&1; {script}"), check::timeout_ms(job)).is_ok()
        });
    if is_running {
        notify(&Notice::Found(true));
        marks::report(job, "found running without a lease, and is stopped there");
        marks::set_started(job);
        if let Some(Err(why)) = active.as_ref().map(Unit::note_dependencies) {
            job.note(&format!("cannot find the units that it has started: {why}"));
        }
        marks::wait_for_dependents(job);
        supervise::stop_by_command(job).unwrap_or_else(|why| marks::report(job, &format!("killed: {why}")));
    } else if job.is_probe {
        return notify(&Notice::Clean);
    }
    kill_strays(job);
    if !is_running {
        if try_clean(job).is_ok() {
            return notify(&Notice::Clean);
        }
        // A broken engine or resource agent on a standby node must not keep the service from running elsewhere.
        notify(&Notice::Found(false));
    }
    clean(job, None);
}

pub(super) fn notify(notice: &Notice) {
    // The agent may be gone.
    if let Ok(line) = serde_json::to_string(notice) {
        io::stdout().write_all(format!("{line}\n").as_bytes()).ok();
    }
}

fn read_line<T: DeserializeOwned>() -> Option<T> {
    serde_json::from_str(&io::stdin().lines().next()?.ok()?).ok()
}

/// Returns when the service has ended or must be killed; the process around this one does that. Nothing here touches the disk.
fn enforce_lease(job: &Arc<Job>, mut lease: Lease, guarded: Guarded) -> i32 {
    let Guarded { guard, deadline } = guarded;
    let early = if job.program.cleanup_ms() > 0 { STOP_COMMAND_MS } else { 0 };
    let (sender, inputs) = sync_channel(16);
    let (Ok(()), Ok((stop, stopper))) = (adopt_orphans(), io::pipe()) else { return 1 };
    let (mut stop, mut stopper) = (Some(stop), Some(stopper));
    let in_thread = |work: ThreadWork| {
        let sender = sender.clone();
        std::thread::spawn(move || sender.send(work(&sender)));
    };
    in_thread(Box::new(|sender| {
        while read_line().is_some_and(|lease| sender.send(Input::Lease(lease)).is_ok()) {}
        Input::AgentGone
    }));
    in_thread(Box::new(move |_| {
        io::PipeReader::from(guard).read_to_end(&mut Vec::new()).ok();
        Input::Unguarded
    }));
    let maintenance = Arc::new(AtomicBool::new(false));
    limit_log(job);
    let (reason, code) = loop {
        maintenance.store(lease.is_in_maintenance, Ordering::Relaxed);
        let left = lease.until.checked_sub(now() + early);
        if left.is_some() {
            deadline.set(Duration::from_millis(lease.until - early + BACKSTOP_MS));
            // Closing the pipe tells the other thread to stop the service.
            drop(stopper.take_if(|_| lease.is_stopping));
            if let Some(stop) = stop.take() {
                let (job, maintenance) = (Arc::clone(job), Arc::clone(&maintenance));
                in_thread(Box::new(move |_| Input::End(supervise::run(&job, &stop, &maintenance))));
            }
        }
        // On a slow node the first lease may be over when this process has started; nothing runs yet, so it waits for the next.
        let must_end = left.is_none() && (stop.is_none() || lease.until == 0);
        let pause_ms = if must_end { 0 } else { left.unwrap_or(LOOK_MS).clamp(1, LOOK_MS) };
        match inputs.recv_timeout(Duration::from_millis(pause_ms)) {
            Ok(Input::Lease(next)) => lease = next,
            Ok(Input::End(reason)) => break (reason, 0),
            Ok(Input::AgentGone) if stop.is_some() => return 0,
            // The rest of the lease may be enough for an orderly stop.
            Ok(Input::AgentGone) => lease.is_stopping = true,
            Ok(Input::Unguarded) => {
                drop(stopper);
                kill_children();
                clean(job, Some(WATCHDOG_LOST));
                return 1;
            }
            Err(_) if must_end => break ("its lease has expired".to_owned(), EXPIRED),
            Err(_) => {}
        }
        for orphan in adopted() {
            waitpid(orphan, Some(WaitPidFlag::WNOHANG)).ok();
        }
    };
    notify(&Notice::Ended(reason));
    // Closing it would begin an orderly stop right before the kill.
    std::mem::forget(stopper);
    code
}

/// Shortens the log in every state of the service, until this process ends.
fn limit_log(job: &Job) {
    let log = job.log.clone();
    std::thread::spawn(move || {
        loop {
            shorten_log(&log).ok();
            std::thread::sleep(LOG_INTERVAL);
        }
    });
}

/// Returns when the service is stopped. If that is impossible, the node keeps the lease, so that it does not start elsewhere.
/// `incident` is reported if the service had been started, unless another process has begun this stop for another cause.
fn clean(job: &Job, incident: Option<&str>) {
    let (is_started, mut last) = (marks::is_started(job), String::new());
    let cause = marks::cause(job).unwrap_or_else(|| incident.unwrap_or_default().to_owned());
    if is_started {
        marks::set_cause(job, &cause);
    }
    let mut backoff = Backoff::from_millis(200, 30_000);
    while let Err(reason) = try_clean(job) {
        if is_started && reason != last {
            marks::report(job, &format!("{LEFT_ACTIVE}: {reason}"));
            if cause.is_empty() {
                marks::set_cause(job, &format!("stopped late: {reason}"));
            }
            last = reason;
        } else {
            job.note(&format!("cannot be stopped yet: {reason}"));
        }
        backoff.wait_blocking();
    }
    if let Some(cause) = marks::cause(job).filter(|cause| !cause.is_empty()) {
        marks::report(job, &cause);
    }
    marks::set_stopped(job);
    notify(&Notice::Clean);
    if job.fence.is_some() {
        job.note("ended");
    }
}

fn try_clean(job: &Job) -> Result<(), String> {
    end_descendants();
    let removed = job.program.address.map_or(Ok(()), address::remove).map_err(|error| error.to_string());
    let stopped = stop_by_force(job);
    // A process that waits for a disk or a file server can survive SIGKILL.
    let killed = if adopted().is_empty() { Ok(()) } else { Err("a process does not end".to_owned()) };
    removed.and(stopped).and(killed)
}

/// Stops what is not a descendant of the watchdog.
fn stop_by_force(job: &Job) -> Result<(), String> {
    if job.program.cleanup_ms() > 0 {
        marks::wait_for_dependents(job);
    }
    let limit_ms = job.program.cleanup_ms().max(job.program.stop_timeout_ms);
    let stopped = job.kill_script().map_or(Ok(()), |script| run_script(job, &script, limit_ms));
    stopped.map_err(|reason| format!("its stop command failed: {reason}"))?;
    Unit::of(job)?.map_or(Ok(()), |unit| unit.kill())
}

/// Kills the children of all threads; their orphans go to the first thread, where `clean` finds them.
fn kill_children() {
    for thread in fs_err::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        let children = fs_err::read_to_string(thread.path().join("children")).unwrap_or_default();
        for pid in children.split_whitespace().filter_map(|pid| pid.parse().ok()) {
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
    }
}

/// Kills the processes of a service whose watchdog was killed completely. They are recognised by their environment.
fn kill_strays(job: &Job) {
    let variables = [format!("MUSTER_SERVICE={}", job.service), format!("MUSTER_NODE={}", job.node)];
    for process in crate::resources::idle::processes() {
        let environment = fs_err::read(process.join("environ")).unwrap_or_default();
        let has = |mark: &String| environment.split(|byte| *byte == 0).any(|entry| entry == mark.as_bytes());
        if let Some(pid) = process.file_name().and_then(|name| name.to_str()?.parse().ok())
            && variables.iter().all(has)
        {
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
    }
}
