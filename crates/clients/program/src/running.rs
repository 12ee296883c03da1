//! Reads the output of a running program as it arrives.

use std::io;
use std::os::fd::OwnedFd;
use std::process::Command;

use muster_api::LogStream;
use muster_sys::session::Session;

use crate::{Descriptor, Process, exit_code};

/// Number of bytes read at once from a program's output.
const READ_BYTES: usize = 4 << 10;
/// Capacity of a pipe.
const PIPE_BYTES: usize = 64 << 10;

/// A running program with our ends of its pipes. Dropping it kills the program and its process group.
#[derive(Debug)]
pub struct Running {
    pub process: Process,
    pub output: Output,
}

/// The output of a program and of the background processes that it has left.
#[derive(Debug)]
pub struct Output {
    stdout: Pipe,
    stderr: Pipe,
}

/// Our end of a pipe, until it is closed.
#[derive(Debug, Default)]
struct Pipe {
    descriptor: Option<Descriptor>,
    buffer: Vec<u8>,
    /// Number of bytes that may still be read after `limit_to_buffered`.
    left: usize,
}

#[derive(Debug)]
pub enum Piece {
    /// This many bytes of that stream are available; see `Output::bytes`.
    Output(LogStream, usize),
    Ended(i32),
}

impl Running {
    pub fn start(mut command: Command) -> io::Result<Self> {
        let output = Output::separate(&mut command)?;
        let process = Process::start(Session::default(), command).map_err(io::Error::other)?;
        Ok(Self { process, output })
    }

    /// The next output, or the end of the process. Can be dropped and called again without loss.
    pub async fn next(&mut self) -> io::Result<Piece> {
        let (stream, length) = tokio::select! {
            // The end is checked before output, because a background process may print without pause. Output from before
            // the end is still in the pipes. Cancelling a read loses nothing: only the branch that completes consumes
            // bytes.
            biased;
            end = self.process.ended() => return Ok(Piece::Ended(exit_code(end?))),
            length = self.output.stdout.read() => (LogStream::Stdout, length?),
            length = self.output.stderr.read() => (LogStream::Stderr, length?),
        };
        Ok(Piece::Output(stream, length))
    }
}

impl Output {
    /// Gives each stream of the command a pipe.
    pub(crate) fn separate(command: &mut Command) -> io::Result<Self> {
        let (stdout, stdout_writer) = io::pipe()?;
        let (stderr, stderr_writer) = io::pipe()?;
        command.stdout(stdout_writer).stderr(stderr_writer);
        Ok(Self { stdout: Pipe::new(stdout.into())?, stderr: Pipe::new(stderr.into())? })
    }

    /// Gives both streams the pipe of `Stdout`.
    pub(crate) fn merged(command: &mut Command) -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        command.stdout(writer.try_clone()?).stderr(writer);
        Ok(Self { stdout: Pipe::new(reader.into())?, stderr: Pipe::default() })
    }

    pub(crate) fn closed() -> Self {
        Self { stdout: Pipe::default(), stderr: Pipe::default() }
    }

    /// Limits `left` to what the pipes can contain now, because background processes may keep printing.
    pub fn limit_to_buffered(&mut self) {
        (self.stdout.left, self.stderr.left) = (PIPE_BYTES, PIPE_BYTES);
    }

    /// Returns output that was in the pipes when `limit_to_buffered` was called, without waiting.
    pub fn left(&mut self) -> io::Result<Option<(LogStream, usize)>> {
        for stream in [LogStream::Stdout, LogStream::Stderr] {
            if let Some(length) = self.pipe(stream).read_now()? {
                return Ok(Some((stream, length)));
            }
        }
        Ok(None)
    }

    /// The next output of any process that still holds the pipes; `None` if there is none.
    pub async fn next(&mut self) -> io::Result<Option<(LogStream, usize)>> {
        if self.is_closed() {
            return Ok(None);
        }
        let (stream, length) = tokio::select! {
            // Cancelling a read loses nothing: only the branch that completes consumes bytes.
            length = self.stdout.read() => (LogStream::Stdout, length?),
            length = self.stderr.read() => (LogStream::Stderr, length?),
        };
        Ok(Some((stream, length)))
    }

    pub fn is_closed(&self) -> bool {
        self.stdout.descriptor.is_none() && self.stderr.descriptor.is_none()
    }

    fn pipe(&mut self, stream: LogStream) -> &mut Pipe {
        match stream {
            LogStream::Stdout => &mut self.stdout,
            LogStream::Stderr => &mut self.stderr,
        }
    }

    /// The bytes of the last read.
    pub fn bytes(&self, stream: LogStream, length: usize) -> &[u8] {
        match stream {
            LogStream::Stdout => &self.stdout.buffer[..length],
            LogStream::Stderr => &self.stderr.buffer[..length],
        }
    }
}

impl Pipe {
    fn new(descriptor: OwnedFd) -> io::Result<Self> {
        Ok(Self { descriptor: Some(Descriptor::new(descriptor)?), buffer: vec![0; READ_BYTES], left: 0 })
    }

    /// Waits for bytes. Returns 0 once at the end of the pipe; after that, it waits forever.
    async fn read(&mut self) -> io::Result<usize> {
        let Some(descriptor) = &self.descriptor else { return std::future::pending().await };
        // Logging many short lines is slow, so the end of the program, time limits and other tasks are checked before each read.
        tokio::task::yield_now().await;
        loop {
            let mut ready = descriptor.readable().await?;
            match descriptor.read_now(&mut self.buffer)? {
                Some(length) => {
                    if length == 0 {
                        drop(ready);
                        self.descriptor = None;
                    }
                    return Ok(length);
                }
                None => ready.clear_ready(),
            }
        }
    }

    fn read_now(&mut self) -> io::Result<Option<usize>> {
        let Some(descriptor) = self.descriptor.as_ref().filter(|_| self.left > 0) else { return Ok(None) };
        let room = self.left.min(self.buffer.len());
        match descriptor.read_now(&mut self.buffer[..room])? {
            Some(0) => {
                self.descriptor = None;
                Ok(None)
            }
            read => {
                self.left -= read.unwrap_or(self.left);
                Ok(read)
            }
        }
    }
}
