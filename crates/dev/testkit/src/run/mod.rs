//! Runs the program: starts it, reads its output line by line, and ends it, with a time limit on every wait.

pub(crate) mod says;
mod schema;

use std::fmt;
use std::io::{BufRead as _, BufReader, Read};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use parking_lot::{Condvar, Mutex, MutexGuard};
use serde_json::Value;

use crate::PATIENCE;

/// How long a file may stay open after the process that wrote to it has ended.
const END_OF_FILE_TIMEOUT: Duration = Duration::from_secs(10);
/// Most output that is kept of each stream.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// The result of a run: exit code and output.
#[derive(Debug, Clone)]
pub struct Output {
    pub command: String,
    /// As shown by a shell: 128 plus the signal number for a process that was ended by a signal.
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
    pub elapsed: Duration,
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { command, code, stdout, stderr, elapsed } = self;
        let seconds = elapsed.as_secs_f64();
        write!(f, "`{command}` ended with {code} after {seconds:.2} s\n--- stdout\n{stdout}--- stderr\n{stderr}---")
    }
}

impl Output {
    /// Panics with the complete output unless the exit code is this one.
    #[track_caller]
    pub fn exits(self, code: i32) -> Self {
        assert!(self.code == code, "expected {code}: {self}");
        self
    }

    #[track_caller]
    pub fn success(self) -> Self {
        self.exits(0)
    }

    /// The document printed by `--json`, checked against its schema.
    #[track_caller]
    pub fn json(&self) -> Value {
        self.document(&self.stdout, false)
    }

    /// The events printed by `--jsonl`.
    #[track_caller]
    pub fn json_lines(&self) -> Vec<Value> {
        self.stdout.lines().map(|line| self.document(line, true)).collect()
    }

    /// JSON output of a program without a published schema.
    #[track_caller]
    pub fn any_json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("stdout is not JSON ({error}): {self}"))
    }

    #[track_caller]
    fn document(&self, text: &str, is_line: bool) -> Value {
        match self.checked_document(text, is_line) {
            Ok(document) => document,
            Err(complaint) => panic!("{complaint}\n{self}"),
        }
    }

    /// Parses a text that the command has printed, or says why its schema does not allow it.
    pub(crate) fn checked_document(&self, text: &str, is_line: bool) -> Result<Value, String> {
        let document = serde_json::from_str(text).map_err(|error| format!("not JSON ({error})"))?;
        schema::complaint(&self.command, &document, is_line).map_or(Ok(document), Err)
    }
}

#[derive(Default)]
struct Seen {
    stdout: Stream,
    stderr: Stream,
    last_line: Option<Instant>,
    ended: bool,
}

#[derive(Default)]
struct Stream {
    lines: Vec<String>,
    bytes: usize,
    closed: bool,
}

#[derive(Default)]
struct Capture {
    seen: Mutex<Seen>,
    changed: Condvar,
}

impl Capture {
    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock()
    }

    fn change(&self, change: impl FnOnce(&mut Seen)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    /// Returns false if the time limit is reached before the condition holds.
    fn wait(&self, timeout: Duration, mut holds: impl FnMut(&mut Seen) -> bool) -> bool {
        let mut seen = self.seen.lock();
        !self.changed.wait_while_for(&mut seen, |seen| !holds(seen), timeout).timed_out()
    }
}

/// A process of a test. It is killed with its process group if this is dropped before `wait`.
pub struct Running {
    command: String,
    child: Child,
    capture: Arc<Capture>,
    start: Instant,
    /// The number of lines of stdout that `wait_line` has examined.
    read: usize,
    status: Option<ExitStatus>,
}

impl Running {
    /// Starts any command; `Sandbox::command` returns one that can be modified.
    pub fn start(mut command: Command) -> Self {
        let words = command.get_args().map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ");
        let program = command.get_program().to_owned();
        let name = std::path::Path::new(&program).file_name().unwrap_or(&program).to_string_lossy().into_owned();
        // In its own process group, so that a signal to the group reaches neither this test nor other processes.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let start = Instant::now();
        let mut child =
            command.spawn().unwrap_or_else(|error| panic!("cannot start {}: {error}", program.to_string_lossy()));
        let capture = Arc::new(Capture::default());
        let pid = Pid::from_raw(child.id().cast_signed());
        watch(&capture, child.stdout.take().expect("it was piped"), |seen| &mut seen.stdout);
        watch(&capture, child.stderr.take().expect("it was piped"), |seen| &mut seen.stderr);
        let waiting = Arc::clone(&capture);
        std::thread::spawn(move || {
            // Does not reap: until `wait` does, the id stays valid and a signal cannot reach another process. An error
            // means that it has already been reaped.
            waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT).ok();
            waiting.change(|seen| seen.ended = true);
        });
        Self { command: format!("{name} {words}"), child, capture, start, read: 0, status: None }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Whether the process is still running.
    pub fn is_running(&self) -> bool {
        !self.capture.lock().ended
    }

    /// The next line of stdout that matches `wanted`; `None` if stdout ends without one. Each line is examined once.
    pub fn wait_line(&mut self, timeout: Duration, mut wanted: impl FnMut(&str) -> bool) -> Option<String> {
        let mut found = None;
        let read = &mut self.read;
        let in_time = self.capture.wait(timeout, |seen| {
            while let (None, Some(line)) = (&found, seen.stdout.lines.get(*read)) {
                *read += 1;
                found = wanted(line).then(|| line.clone());
            }
            found.is_some() || seen.stdout.closed
        });
        assert!(in_time, "the line did not come within {timeout:?}: {}", self.so_far());
        found
    }

    /// Its output to stderr so far.
    pub fn stderr(&self) -> String {
        self.capture.lock().stderr.lines.concat()
    }

    /// Sends a signal to the process, not to its group.
    pub fn signal(&self, signal: Signal) {
        let result = kill(Pid::from_raw(self.child.id().cast_signed()), signal);
        result.unwrap_or_else(|error| panic!("cannot send {signal} to `{}`: {error}", self.command));
    }

    /// Kills it immediately, like a power failure.
    pub fn kill(self) -> Output {
        self.signal(Signal::SIGKILL);
        self.wait()
    }

    /// Waits until it has ended and all of its output has been read.
    pub fn wait(self) -> Output {
        // A server may have been running for long before it is asked to end.
        let limit = self.elapsed() + PATIENCE;
        self.wait_within(limit)
    }

    /// As `wait`, with a longer time limit, counted from its start.
    pub fn wait_within(mut self, limit: Duration) -> Output {
        let left = limit.saturating_sub(self.start.elapsed());
        if !self.capture.wait(left, |seen| seen.ended) {
            let silence = self.capture.lock().last_line.unwrap_or(self.start).elapsed();
            panic!("the process does not end, and has been silent for {silence:.0?}: {}", self.so_far());
        }
        self.status = Some(self.child.wait().expect("a child can be waited for"));
        let elapsed = self.start.elapsed();
        let closed = self.capture.wait(END_OF_FILE_TIMEOUT, |seen| seen.stdout.closed && seen.stderr.closed);
        let output = Output { elapsed, ..self.so_far() };
        assert!(closed, "its output is still open in another process: {output}");
        output
    }

    fn so_far(&self) -> Output {
        let seen = self.capture.lock();
        let status = self.status;
        let code = status.and_then(|status| status.code().or_else(|| status.signal().map(|signal| 128 + signal)));
        Output {
            command: self.command.clone(),
            code: code.unwrap_or(-1),
            stdout: seen.stdout.lines.concat(),
            stderr: seen.stderr.lines.concat(),
            elapsed: self.start.elapsed(),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.status.is_none() {
            // Not reaped yet, so both ids are still valid.
            muster_sys::session::kill_group(self.child.id()).ok();
            self.child.wait().ok();
        }
    }
}

fn watch(capture: &Arc<Capture>, file: impl Read + Send + 'static, stream: fn(&mut Seen) -> &mut Stream) {
    let capture = Arc::clone(capture);
    std::thread::spawn(move || {
        let mut reader = BufReader::new(file);
        let mut bytes = Vec::new();
        while reader.read_until(b'\n', &mut bytes).is_ok_and(|length| length > 0) {
            let line = String::from_utf8_lossy(&bytes).into_owned();
            capture.change(|seen| {
                seen.last_line = Some(Instant::now());
                let stream = stream(seen);
                stream.bytes += line.len();
                assert!(stream.bytes <= OUTPUT_BYTES_MAX, "a test's program wrote more than {OUTPUT_BYTES_MAX} bytes");
                stream.lines.push(line);
            });
            bytes.clear();
        }
        capture.change(|seen| stream(seen).closed = true);
    });
}

/// Copies a program that is started next. Another process writes it: a child that another test forks meanwhile would inherit
/// the open file, and starting the program would fail with "Text file busy".
pub fn copy_program(from: &std::path::Path, to: &std::path::Path) {
    // Large blocks let the kernel cache the copy as huge pages.
    let script = r#"dd if="$0" of="$1" bs=16M status=none && chmod --reference="$0" "$1""#;
    let copied = Command::new("sh").args(["-c", script]).args([from, to]).status();
    assert!(copied.expect("`sh` is installed").success(), "cannot copy {}", from.display());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Running {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Running::start(command)
    }

    #[test]
    fn output_and_exit_code_are_kept() {
        let output = shell("echo one; echo two >&2; printf three; exit 3").wait().exits(3);
        assert_eq!((output.stdout.as_str(), output.stderr.as_str()), ("one\nthree", "two\n"));
    }

    #[test]
    fn lines_are_seen_while_it_runs_and_a_kill_ends_it() {
        let mut running = shell("echo a; echo b; echo c; exec sleep 1000");
        let limit = Duration::from_secs(20);
        assert_eq!(running.wait_line(limit, |line| line == "b\n").as_deref(), Some("b\n"));
        assert_eq!(running.wait_line(limit, |_| true).as_deref(), Some("c\n"));
        assert!(running.is_running());
        let output = running.kill();
        assert_eq!((output.code, output.stdout.as_str()), (137, "a\nb\nc\n"));
    }

    #[test]
    fn a_line_that_never_comes_is_none_at_the_end() {
        let mut running = shell("echo a");
        assert_eq!(running.wait_line(Duration::from_secs(20), |line| line == "b\n"), None);
        running.wait().success();
    }

    #[test]
    fn dropping_ends_the_whole_group() {
        let mut running = shell("sleep 1000 & echo $!; wait");
        let line = running.wait_line(Duration::from_secs(20), |_| true).unwrap();
        drop(running);
        let child = line.trim().parse().unwrap();
        crate::wait_for("the child's end", Duration::from_secs(20), || {
            muster_sys::process::LiveProcess::read(child).err()
        });
    }
}
