//! Runs the shell process and communicates with its script.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::path::Path;
use std::process::Command;

use muster_api::LogStream;
use muster_program::{Output, Piece, Running};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// Maximum length of a message from the script.
const SAYING_BYTES_MAX: usize = 128;

/// A shell that runs a script created by `script`. Dropping it kills the shell and everything it runs.
#[derive(Debug)]
pub(crate) struct Session {
    running: Running,
    socket: UnixStream,
    /// The beginning of an incomplete message.
    heard: Vec<u8>,
    /// A message that is returned after all earlier output.
    next: Option<ShellEvent>,
    /// Whether the shell has closed its end of the socket.
    deaf: bool,
}

/// A message from the script, or the end of the shell.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ShellEvent {
    /// The shell is waiting to run its first unit.
    Ready,
    /// A unit has ended and the shell is waiting; all output of the unit has been returned before this.
    Ended { unit: usize, code: i32 },
    /// The shell itself has ended.
    Exited(i32),
}

#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// This many bytes are available; see `bytes`.
    Output(LogStream, usize),
    Message(ShellEvent),
}

pub(crate) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    use fs_err::os::unix::fs::OpenOptionsExt as _;
    use std::io::Write as _;
    let mut file = fs_err::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}

impl Session {
    /// `command` is the shell with the path of its script; its standard input is set here.
    pub(crate) fn start(mut command: Command) -> io::Result<Self> {
        let (ours, theirs) = StdUnixStream::pair()?;
        ours.set_nonblocking(true)?;
        command.stdin(OwnedFd::from(theirs));
        let socket = UnixStream::from_std(ours)?;
        Ok(Self { running: Running::start(command)?, socket, heard: Vec::new(), next: None, deaf: false })
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.running.process.id()
    }

    /// Lets the shell continue with its next unit, or stop.
    pub(crate) async fn answer(&mut self, go: bool) -> io::Result<()> {
        let answer: &[u8] = if go { b"go\n" } else { b"stop\n" };
        match self.socket.write_all(answer).await {
            // A shell that has ended needs no answer; its end is returned next.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }

    pub(crate) fn bytes(&self, stream: LogStream, length: usize) -> &[u8] {
        self.running.output.bytes(stream, length)
    }

    /// The next event. `Exited` is the last one; the output of remaining background processes is read through
    /// `into_output`.
    pub(crate) async fn next(&mut self) -> io::Result<SessionEvent> {
        loop {
            if let Some(message) = self.next {
                if let Some((stream, length)) = self.running.output.left()? {
                    return Ok(SessionEvent::Output(stream, length));
                }
                self.next = None;
                return Ok(SessionEvent::Message(message));
            }
            let message = tokio::select! {
                // Messages are read before the end of the shell. Cancelling a read loses nothing: partial messages are
                // kept.
                biased;
                saying = next_message(&mut self.socket, &mut self.heard), if !self.deaf => match saying? {
                    Some(message) => message,
                    None => {
                        self.deaf = true;
                        continue;
                    }
                },
                piece = self.running.next() => match piece? {
                    Piece::Output(stream, length) => return Ok(SessionEvent::Output(stream, length)),
                    Piece::Ended(code) => ShellEvent::Exited(code),
                },
            };
            self.running.output.limit_to_buffered();
            self.next = Some(message);
        }
    }

    pub(crate) fn into_output(self) -> Output {
        self.running.output
    }
}

/// The next message from the script; `None` at the end.
async fn next_message(socket: &mut UnixStream, heard: &mut Vec<u8>) -> io::Result<Option<ShellEvent>> {
    loop {
        if let Some(end) = heard.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = heard.drain(..=end).collect();
            let message = parse(&line)
                .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid message from the shell"));
            return message.map(Some);
        }
        let mut buffer = [0; SAYING_BYTES_MAX];
        let count = match socket.read(&mut buffer).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => 0,
            result => result?,
        };
        if count == 0 || heard.len() > SAYING_BYTES_MAX {
            return Ok(None);
        }
        heard.extend_from_slice(&buffer[..count]);
    }
}

fn parse(line: &[u8]) -> Option<ShellEvent> {
    let mut words = std::str::from_utf8(line).ok()?.split_whitespace();
    match words.next()? {
        "ready" => Some(ShellEvent::Ready),
        "end" => Some(ShellEvent::Ended { unit: words.next()?.parse().ok()?, code: words.next()?.parse().ok()? }),
        _ => None,
    }
}
