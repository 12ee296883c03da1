//! Reads and writes pipes and terminals without blocking.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::io::Interest;
use tokio::io::unix::{AsyncFd, AsyncFdReadyGuard};

const DISCARD_BYTES: usize = 4 * 1024;

/// Our end of a pipe or a terminal. Reading and writing at the same time is allowed.
#[derive(Debug)]
pub struct Descriptor(AsyncFd<OwnedFd>);

impl Descriptor {
    /// `O_NONBLOCK` belongs to the open file, not to the descriptor. The other end of a pipe or terminal is a different
    /// open file and keeps blocking, as programs expect.
    pub fn new(descriptor: OwnedFd) -> io::Result<Self> {
        let flags = OFlag::from_bits_retain(fcntl(&descriptor, FcntlArg::F_GETFL)?);
        fcntl(&descriptor, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
        Ok(Self(watch(descriptor, Interest::READABLE | Interest::WRITABLE)?))
    }

    /// Waits until a read may succeed. Can be dropped and called again without loss.
    pub async fn readable(&self) -> io::Result<AsyncFdReadyGuard<'_, OwnedFd>> {
        // Waiting for readiness uses none of tokio's task budget, so a command that prints without pause would block other
        // tasks.
        tokio::task::consume_budget().await;
        self.0.readable().await
    }

    /// Reads what is available now: `None` if there is nothing, 0 at the end.
    pub fn read_now(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        loop {
            match nix::unistd::read(self.0.get_ref(), buffer) {
                Ok(count) => return Ok(Some(count)),
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => return Ok(None),
                // A terminal returns this error when nothing has its other end open any more.
                Err(Errno::EIO) => return Ok(Some(0)),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Whether any process can still write to this pipe.
    pub fn has_writer(&self) -> bool {
        let mut asked = [PollFd::new(self.as_fd(), PollFlags::POLLIN)];
        // If `poll` fails, reading will show whether there is a writer.
        poll(&mut asked, PollTimeout::ZERO).is_err()
            || asked[0].revents().is_none_or(|events| !events.contains(PollFlags::POLLHUP))
    }

    /// Reads to the end and discards everything.
    pub async fn discard(&self) {
        while let Ok(mut ready) = self.readable().await {
            match self.discard_now() {
                Ok(None) => ready.clear_ready(),
                Ok(Some(1..)) => {}
                Ok(Some(0)) | Err(_) => return,
            }
        }
    }

    /// The buffer is on the stack, so that waiting for output for days needs no memory.
    fn discard_now(&self) -> io::Result<Option<usize>> {
        self.read_now(&mut [0; DISCARD_BYTES])
    }

    pub async fn write_all(&self, mut data: &[u8]) -> io::Result<()> {
        while !data.is_empty() {
            let written = self.write_some(data).await?;
            data = &data[written..];
        }
        Ok(())
    }

    /// Waits for free space, then writes as much as fits. Can be dropped and called again without loss.
    pub async fn write_some(&self, data: &[u8]) -> io::Result<usize> {
        loop {
            let mut ready = self.0.writable().await?;
            match nix::unistd::write(self.0.get_ref(), data) {
                Ok(count) => return Ok(count),
                Err(Errno::EINTR) => {}
                Err(Errno::EAGAIN) => ready.clear_ready(),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl AsFd for Descriptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.get_ref().as_fd()
    }
}

/// Registers a descriptor with the runtime.
#[expect(deprecated, reason = "the unsafe replacement requires that the descriptor stays open, and an OwnedFd does")]
pub(crate) fn watch(descriptor: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(descriptor, interest)
}
