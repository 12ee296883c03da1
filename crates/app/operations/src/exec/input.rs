//! Sends standard input to a command on every node, each at its own speed.

use std::convert::Infallible;
use std::future::pending;
use std::io::{self, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fs_err::File;
use muster_api::{Frame, FrameKind};
use muster_ssh::Source;
use muster_transport::ExecSender;
use nix::errno::Errno;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Mutex, watch};

use super::InputSource;

const CHUNK_BYTES: usize = 32 << 10;

/// The source of the command's input.
pub(super) enum Input {
    /// No input: the command reads end of file immediately.
    Empty,
    /// A single node reads standard input directly.
    Direct(Mutex<tokio::io::Stdin>),
    /// Standard input is a file. Every node reads it from the current position.
    File(Shared),
    /// Standard input is copied into a file, which every node reads as it grows. Nodes may start after others have
    /// finished, and slow nodes do not delay others.
    Copied(Copied),
}

/// A file whose position is shared with the parent process, such as a shell loop.
pub(super) struct Shared {
    file: File,
    start: u64,
    /// Bytes that the command has read, on the node that has read most.
    read: AtomicU64,
}

pub(super) struct Copied {
    folder: PathBuf,
    progress: watch::Sender<Progress>,
}

#[derive(Clone, Default)]
struct Progress {
    /// Created when there is something to copy; an unnamed file, which disappears with this process.
    copy: Option<Arc<std::fs::File>>,
    bytes: u64,
    end: Option<Result<(), Arc<io::Error>>>,
}

impl Input {
    /// `folder` holds the copy of input that is not a file. Input from a terminal is sent only if there is a single node.
    pub(super) fn open(source: InputSource, nodes: usize, folder: PathBuf) -> io::Result<Self> {
        let stdin = io::stdin();
        if source == InputSource::None || (nodes > 1 && source == InputSource::Terminal) {
            return Ok(Self::Empty);
        }
        let file = std::fs::File::from(stdin.as_fd().try_clone_to_owned()?);
        if file.metadata()?.is_file() {
            let mut file = File::from_parts(file, "standard input");
            let (start, read) = (file.stream_position()?, AtomicU64::new(0));
            return Ok(Self::File(Shared { file, start, read }));
        }
        if nodes == 1 {
            return Ok(Self::Direct(Mutex::new(tokio::io::stdin())));
        }
        Ok(Self::Copied(Copied { folder, progress: watch::Sender::default() }))
    }

    /// Sends the input to one node. Returns only if reading fails: the command must then not treat the partial input as
    /// complete.
    pub(super) async fn feed(&self, mut sender: ExecSender) -> io::Error {
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut sent = 0;
        loop {
            let count = match self.read(sent, &mut buffer).await {
                Ok(count) => count,
                Err(error) => return error,
            };
            let frame = match count {
                0 => Frame::new(FrameKind::StdinClosed, ""),
                count => Frame::new(FrameKind::Stdin, buffer[..count].to_vec()),
            };
            sent += count as u64;
            if sender.send(frame).await.is_err() || count == 0 {
                // Dropping the sender would close the connection, whose other half still delivers the result.
                pending::<()>().await;
            }
        }
    }

    /// Reads the input after the first `sent` bytes; returns 0 at the end.
    async fn read(&self, sent: u64, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Empty => Ok(0),
            Self::Direct(stdin) => match stdin.lock().await.read(buffer).await {
                // Reading a terminal from the background of a session that has ended fails with EIO; there is no input.
                Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => Ok(0),
                result => result,
            },
            Self::File(shared) => shared.file.file().read_at(buffer, shared.start + sent),
            Self::Copied(copied) => copied.read(sent, buffer).await,
        }
    }

    /// Copies standard input if needed. Runs concurrently with the readers.
    pub(super) async fn keep_up(&self) -> Infallible {
        if let Self::Copied(copied) = self {
            let end = copied.copy().await.map_err(Arc::new);
            copied.progress.send_modify(|progress| progress.end = Some(end));
        }
        pending().await
    }

    /// Records how much a node has read. A command on a terminal does not report it, and counts as having read everything.
    pub(super) fn was_read(&self, bytes: Option<u64>) {
        if let Self::File(shared) = self {
            shared.read.fetch_max(bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    /// Sets the file position to where the command stopped reading, like local programs do: a loop that reads lines from
    /// the file continues with the next one.
    pub(super) fn leave(&self) -> io::Result<()> {
        let Self::File(shared) = self else { return Ok(()) };
        let end = shared.file.metadata()?.len();
        let position = shared.start.saturating_add(shared.read.load(Ordering::Relaxed)).min(end.max(shared.start));
        shared.file.file().seek(SeekFrom::Start(position)).map(|_| ())
    }
}

impl Source for Input {
    async fn read_from(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.read(offset, buffer).await
    }
}

impl Copied {
    async fn copy(&self) -> io::Result<()> {
        let mut stdin = tokio::io::stdin();
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut copy: Option<Arc<std::fs::File>> = None;
        let mut bytes = 0;
        loop {
            let count = stdin.read(&mut buffer).await?;
            if count == 0 {
                return Ok(());
            }
            let file = match &copy {
                Some(file) => file,
                None => {
                    muster_stdx::create_private_dir(&self.folder)?;
                    copy.insert(Arc::new(tempfile::tempfile_in(&self.folder)?))
                }
            };
            file.write_all_at(&buffer[..count], bytes)?;
            bytes += count as u64;
            let copy = copy.clone();
            self.progress.send_modify(|progress| (progress.copy, progress.bytes) = (copy, bytes));
        }
    }

    async fn read(&self, sent: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut progress = self.progress.subscribe();
        let news = progress.wait_for(|progress| progress.bytes > sent || progress.end.is_some()).await;
        // The sender belongs to `self`, so it cannot be closed.
        let Progress { copy, bytes, end } = news.map_err(io::Error::other)?.clone();
        match (copy, end) {
            (Some(copy), _) if bytes > sent => copy.read_at(buffer, sent),
            (_, Some(Err(error))) => Err(io::Error::new(error.kind(), error)),
            _ => Ok(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn shared(text: &str) -> (Input, File) {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.seek(SeekFrom::Start(2)).unwrap();
        let own = File::from_parts(file.try_clone().unwrap(), "input");
        let file = File::from_parts(file, "input");
        (Input::File(Shared { file, start: 2, read: AtomicU64::new(0) }), own)
    }

    #[tokio::test]
    async fn all_nodes_read_a_file_whose_position_then_follows_the_command() {
        let (input, mut own) = shared("0\n1\n2\n");
        for _ in 0..2 {
            let mut buffer = [0; 3];
            assert_eq!((input.read(0, &mut buffer).await.unwrap(), &buffer), (3, b"1\n2"));
            assert_eq!(input.read(4, &mut buffer).await.unwrap(), 0);
        }
        for (read, position) in [(None, 6), (Some(0), 2), (Some(2), 4)] {
            let (input, mut own) = shared("0\n1\n2\n");
            input.was_read(Some(0));
            input.was_read(read);
            input.leave().unwrap();
            assert_eq!(own.stream_position().unwrap(), position);
        }
        assert_eq!(own.stream_position().unwrap(), 2);
    }

    #[tokio::test]
    async fn a_copy_is_read_from_the_start_and_a_failure_is_not_end_of_file() {
        let copied = Copied { folder: PathBuf::new(), progress: watch::Sender::default() };
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"all of it", 0).unwrap();
        copied.progress.send_modify(|progress| (progress.copy, progress.bytes) = (Some(Arc::new(file)), 9));
        let mut buffer = [0; 9];
        assert_eq!((copied.read(0, &mut buffer).await.unwrap(), &buffer), (9, b"all of it"));
        let full = io::Error::from(io::ErrorKind::StorageFull);
        copied.progress.send_modify(|progress| progress.end = Some(Err(Arc::new(full))));
        assert_eq!(copied.read(9, &mut buffer).await.unwrap_err().kind(), io::ErrorKind::StorageFull);
        copied.progress.send_modify(|progress| progress.end = Some(Ok(())));
        assert_eq!(copied.read(9, &mut buffer).await.unwrap(), 0);
    }
}
