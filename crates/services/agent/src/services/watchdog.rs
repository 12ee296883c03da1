//! `muster service-watchdog`: runs one service, and kills it when its lease ends or the agent is gone.
//!
//! It consists of three processes. The innermost runs the service and keeps the time; the two around it adopt its orphans, and
//! enforce the lease if it hangs. Whichever two are killed, the third one stops the service. The agent writes a `Job` and then
//! each `Lease` to standard input, and reads `Notice`s from standard output, as lines of JSON.

use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use muster_stdx::Backoff;
use muster_sys::watchdog::{self, Guarded, adopt_orphans, adopted, end_descendants};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::commands::Job;
use super::{address, now, supervise};

/// Timers stand still during suspend, so the clock is read at least this often.
const LOOK_MS: u64 = 100;
/// The outer processes act this long after the innermost should have.
const BACKSTOP_MS: u64 = 50;
/// Units, containers and OCF resources are stopped by commands, which need time.
const STOP_COMMAND_MS: u64 = 300;
const FAILED: u8 = 70;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Lease {
    /// Zero orders the watchdog to kill the service.
    pub(super) until: u64,
    pub(super) is_stopping: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Notice {
    Ready,
    Ended(String),
    /// Nothing of the service is left.
    Clean,
}

/// Runs on a thread of its own. Its result is the last input that it sends.
type ThreadWork = Box<dyn FnOnce(&SyncSender<Input>) -> Input + Send>;

enum Input {
    Lease(Lease),
    End(String),
    /// The process around this one has died, or is about to.
    Unguarded,
}

/// Must be called while the process has a single thread. Returns the exit code.
pub fn run_watchdog() -> u8 {
    let (Some(job), Some(lease)) = (read_line::<Job>(), read_line::<Lease>()) else { return FAILED };
    let job = Arc::new(job);
    if job.fence.is_none() {
        kill_strays(&job);
        clean(&job);
        return 0;
    }
    let code = watchdog::run(None, |outer| {
        watchdog::run(Some(&outer), |guarded| keep_time(&job, lease, guarded)).ok();
        clean(&job);
        0
    });
    if !matches!(code, Ok(0)) {
        clean(&job);
    }
    0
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
fn keep_time(job: &Arc<Job>, mut lease: Lease, guarded: Guarded) -> i32 {
    let Guarded { guard, deadline } = guarded;
    let early = if job.kill_script().is_some() { STOP_COMMAND_MS } else { 0 };
    let (sender, inputs) = sync_channel(16);
    let (Ok(()), Ok((stop, stopper))) = (adopt_orphans(), io::pipe()) else { return 1 };
    let (mut stop, mut stopper) = (Some(stop), Some(stopper));
    let in_thread = |work: ThreadWork| {
        let sender = sender.clone();
        std::thread::spawn(move || sender.send(work(&sender)));
    };
    in_thread(Box::new(|sender| {
        while read_line().is_some_and(|lease| sender.send(Input::Lease(lease)).is_ok()) {}
        Input::End("the agent has ended".to_owned())
    }));
    in_thread(Box::new(move |_| {
        io::PipeReader::from(guard).read_to_end(&mut Vec::new()).ok();
        Input::Unguarded
    }));
    let reason = loop {
        let left = lease.until.checked_sub(now() + early);
        if left.is_some() {
            deadline.set(Duration::from_millis(lease.until - early + BACKSTOP_MS));
            // Closing the pipe tells the other thread to stop the service.
            drop(stopper.take_if(|_| lease.is_stopping));
            if let Some(stop) = stop.take() {
                let job = Arc::clone(job);
                in_thread(Box::new(move |_| Input::End(supervise::run(&job, &stop))));
            }
        }
        // On a slow node the first lease may be over when this process has started; nothing runs yet, so it waits for the next.
        let must_end = left.is_none() && (stop.is_none() || lease.until == 0);
        let pause_ms = if must_end { 0 } else { left.unwrap_or(LOOK_MS).clamp(1, LOOK_MS) };
        match inputs.recv_timeout(Duration::from_millis(pause_ms)) {
            Ok(Input::Lease(next)) => lease = next,
            Ok(Input::End(reason)) => break reason,
            Ok(Input::Unguarded) => {
                drop(stopper);
                kill_children();
                clean(job);
                return 1;
            }
            Err(_) if must_end => break "its lease has expired".to_owned(),
            Err(_) => {}
        }
        for orphan in adopted() {
            waitpid(orphan, Some(WaitPidFlag::WNOHANG)).ok();
        }
    };
    notify(&Notice::Ended(reason));
    0
}

/// Returns when the service is stopped. If that is impossible, the node keeps the lease, so that it does not start elsewhere.
fn clean(job: &Job) {
    let mut pauses = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
    loop {
        end_descendants();
        let removed = job.program.address.map_or(Ok(()), address::remove).map_err(|error| error.to_string());
        let stopped = job.kill_script().map_or(Ok(()), |script| supervise::run_script(job, &script));
        // A process that waits for a disk or a file server can survive SIGKILL.
        let killed = if adopted().is_empty() { Ok(()) } else { Err("a process does not end".to_owned()) };
        match removed.and(stopped).and(killed) {
            Ok(()) => break,
            Err(reason) => job.note(&format!("cannot be stopped yet: {reason}")),
        }
        std::thread::sleep(pauses.pause());
    }
    notify(&Notice::Clean);
    if job.fence.is_some() {
        job.note("ended");
    }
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
    let marks = [format!("MUSTER_SERVICE={}", job.service), format!("MUSTER_NODE={}", job.node)];
    for process in crate::idle::processes() {
        let environment = fs_err::read(process.join("environ")).unwrap_or_default();
        let has = |mark: &String| environment.split(|byte| *byte == 0).any(|entry| entry == mark.as_bytes());
        if let Some(pid) = process.file_name().and_then(|name| name.to_str()?.parse().ok())
            && marks.iter().all(has)
        {
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
    }
}
