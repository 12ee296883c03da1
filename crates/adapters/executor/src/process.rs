//! Runs one program, and ends all processes that it leaves behind.

use std::io::{self, PipeReader, Read as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use muster_sys::launch::{Launch, Launched, Launcher};
use muster_sys::process::{Usage, reap};
use muster_sys::session::{End, Session, SessionError, UserIds, signal_group, why_not_executed};
use muster_task::{Outcome, RunId};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::output::Collector;
use crate::process_group::{SlotGroup, clear_session};
use crate::shortage::not_started;
use crate::stop_signal::{Halt, StopSignal};

/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
/// How long to read output that is still in a pipe when all processes of the run are gone.
const LAST_OUTPUT: Duration = Duration::from_millis(200);
/// The polling interval while output is not accepted, or while a stopping run may still have to be killed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The program to start.
pub(crate) struct ProcessRun<'a> {
    pub(crate) run: RunId,
    pub(crate) command: &'a [String],
    pub(crate) environment: &'a [(String, String)],
    pub(crate) directory: Option<&'a Path>,
    pub(crate) until: Option<Instant>,
    pub(crate) input: BorrowedFd<'a>,
}

/// The environment of the program: its slot's resources.
pub(crate) struct Environment<'a> {
    pub(crate) stop_signal: &'a StopSignal,
    pub(crate) place: Option<&'a SlotGroup>,
    /// Other programs run in the same cgroup, and its owner cleans it up.
    pub(crate) shared: bool,
    /// `None` for the account of the worker.
    pub(crate) user: Option<&'a UserIds>,
}

/// The progress of stopping a run that did not end by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    No,
    Asked { kill_at: Instant },
    Killed,
}

struct Running<'a, 'b> {
    launched: Launched,
    streams: [(Option<PipeReader>, &'a mut Collector<'b>); 2],
}

/// Runs the program until it exits. When this returns, all its processes are gone.
pub(crate) fn run(
    launcher: &mut Launcher,
    order: &ProcessRun<'_>,
    around: &Environment<'_>,
    buffer: &mut [u8],
    [stdout, stderr]: [&mut Collector<'_>; 2],
) -> (Outcome, Usage) {
    let (launched, [out, err]) = match start(launcher, order, around) {
        Ok(started) => started,
        Err(error) => return (not_started(explain(&error, order), &error), Usage::default()),
    };
    let mut running = Running { launched, streams: [(Some(out), stdout), (Some(err), stderr)] };
    let why = running.watch(order, around, buffer);
    running.clear(order, around);
    running.read_rest(buffer);
    let (outcome, usage) = match reap(running.launched.pid) {
        Ok((End::Code(code), usage)) => (Outcome::Exited { code }, usage),
        Ok((End::Signal(signal), usage)) => (Outcome::Signalled { signal }, usage),
        Err(error) => {
            (Outcome::NotStarted { message: format!("cannot determine its exit status: {error}") }, Usage::default())
        }
    };
    (why.unwrap_or(outcome), usage)
}

fn start(
    launcher: &mut Launcher,
    order: &ProcessRun<'_>,
    around: &Environment<'_>,
) -> Result<(Launched, [PipeReader; 2]), SessionError> {
    let (out, stdout) = io::pipe().map_err(SessionError::Prepare)?;
    let (err, stderr) = io::pipe().map_err(SessionError::Prepare)?;
    let joins = around.place.and_then(SlotGroup::joins);
    let launch = Launch {
        command: order.command,
        environment: order.environment,
        session: Session {
            folder: order.directory.map(Path::to_owned),
            user: around.user.cloned(),
            ..Session::default()
        },
        ends_with_thread: true,
        files: [order.input, stdout.as_fd(), stderr.as_fd()],
        cgroup: around.place.map(SlotGroup::folder),
        joins: joins.as_slice(),
    };
    launcher.start(launch).map(|launched| (launched, [out, err]))
}

fn explain(error: &SessionError, order: &ProcessRun<'_>) -> String {
    match error {
        SessionError::Program(error) => why_not_executed(error, &order.command[0]),
        SessionError::Folder(error) => {
            let folder = order.directory.unwrap_or(Path::new("/")).display();
            format!("cannot enter the folder `{folder}` on this node: {error}")
        }
        other => muster_stdx::chain(other),
    }
}

impl Running<'_, '_> {
    /// Returns when the leader has exited; with the outcome if it was stopped from here.
    fn watch(&mut self, order: &ProcessRun<'_>, around: &Environment<'_>, buffer: &mut [u8]) -> Option<Outcome> {
        let (mut ending, mut why) = (Ending::No, None);
        loop {
            let now = Instant::now();
            let stop_reason = around.stop_signal.stop_reason(order.run);
            if stop_reason.is_some() && why.is_none() {
                why = Some(Outcome::Stopped);
            } else if order.until.is_some_and(|until| until <= now) && why.is_none() {
                why = Some(Outcome::TimedOut);
            }
            if why.is_some() {
                ending = self.end(ending, stop_reason == Some(Halt::Now), now);
            }
            let wake = [
                order.until.filter(|_| why.is_none()),
                (ending != Ending::No).then_some(now + POLL_INTERVAL),
                self.streams.iter().filter_map(|(_, collector)| collector.next_tick()).min(),
            ];
            // The stop signal stays set, so it is not polled again once it was noticed.
            let stop_signal = stop_reason.is_none().then_some(around.stop_signal);
            if self.poll(stop_signal, wake.into_iter().flatten().min(), buffer) {
                return why;
            }
        }
    }

    fn end(&self, ending: Ending, at_once: bool, now: Instant) -> Ending {
        let leader = self.launched.pid;
        match ending {
            Ending::No if !at_once => {
                // A process group that is gone needs no signal; a stopped one must continue to receive it.
                signal_group(leader, libc::SIGTERM).ok();
                signal_group(leader, libc::SIGCONT).ok();
                Ending::Asked { kill_at: now + GRACE }
            }
            Ending::Asked { kill_at } if !at_once && now < kill_at => ending,
            Ending::Killed => ending,
            _ => {
                // Processes outside of its group are killed after the leader has exited.
                signal_group(leader, libc::SIGKILL).ok();
                Ending::Killed
            }
        }
    }

    /// Waits for an event, and reads available output. Returns true when the leader has exited.
    fn poll(&mut self, stop_signal: Option<&StopSignal>, wake: Option<Instant>, buffer: &mut [u8]) -> bool {
        let has_room = self.streams.iter().all(|(_, collector)| collector.has_room());
        let now = Instant::now();
        let wake =
            if has_room { wake } else { Some(wake.map_or(now + POLL_INTERVAL, |wake| wake.min(now + POLL_INTERVAL))) };
        let limit = wake.map_or(PollTimeout::NONE, |wake| {
            // Rounded up, so that the time has come when this returns.
            let milliseconds = wake.saturating_duration_since(now).as_micros().div_ceil(1000);
            PollTimeout::try_from(milliseconds).unwrap_or(PollTimeout::MAX)
        });
        let mut files = vec![PollFd::new(self.launched.pidfd.as_fd(), PollFlags::POLLIN)];
        let mut open = [None; 2];
        for (index, (reader, _)) in self.streams.iter().enumerate().filter(|_| has_room) {
            if let Some(reader) = reader {
                open[index] = Some(files.len());
                files.push(PollFd::new(reader.as_fd(), PollFlags::POLLIN));
            }
        }
        files.extend(stop_signal.map(|stop_signal| PollFd::new(stop_signal.as_fd(), PollFlags::POLLIN)));
        match poll(&mut files, limit) {
            Ok(_) | Err(Errno::EINTR) => {}
            // Possibly out of memory for a moment; polling is repeated.
            Err(error) => tracing::warn!(%error, "cannot watch a task"),
        }
        let happened = |index: usize| files[index].any().unwrap_or(false);
        let ended = happened(0);
        let readable = open.map(|index| index.is_some_and(happened));
        for (stream, readable) in self.streams.iter_mut().zip(readable) {
            if readable {
                read(stream, buffer);
            }
            stream.1.tick(Instant::now());
        }
        ended
    }

    /// Kills the processes that it left behind.
    fn clear(&self, order: &ProcessRun<'_>, around: &Environment<'_>) {
        match around.place {
            Some(place) if !around.shared => place.clear(),
            // The leader has not been reaped, so its pid cannot belong to another process.
            Some(_) => drop(signal_group(self.launched.pid, libc::SIGKILL)),
            None => clear_session(self.launched.pid, &format!("{}={}", crate::slot::RUN, order.run)),
        }
    }

    /// All writers are gone, so the streams end here, unless a process outside of the run was given a pipe.
    fn read_rest(&mut self, buffer: &mut [u8]) {
        let until = Instant::now() + LAST_OUTPUT;
        for stream in &mut self.streams {
            while stream.0.as_ref().is_some_and(|reader| is_readable(reader, until)) {
                read(stream, buffer);
            }
        }
    }
}

/// Waits for output or the end of the stream.
fn is_readable(reader: &PipeReader, until: Instant) -> bool {
    let mut files = [PollFd::new(reader.as_fd(), PollFlags::POLLIN)];
    let limit = until.saturating_duration_since(Instant::now()).as_millis();
    poll(&mut files, PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX)).is_ok_and(|count| count > 0)
}

/// Reads once; closes the pipe at the end of the stream.
fn read((reader, collector): &mut (Option<PipeReader>, &mut Collector<'_>), buffer: &mut [u8]) {
    let Some(open) = reader else { return };
    match open.read(buffer) {
        Ok(0) => *reader = None,
        Ok(count) => collector.write(&buffer[..count]),
        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
        Err(error) => {
            tracing::warn!(%error, "cannot read the output of a task");
            *reader = None;
        }
    }
}
