//! Removes the pauses of TCP from a log-in.
//!
//! OpenSSH turns off Nagle's algorithm only when the session is open, and has no setting for that. Until then, each side twice sends
//! small packets in a row, and the second waits 40 ms for the delayed acknowledgement of the first. In a local network, these
//! pauses take half of the time of a log-in.

use std::convert::Infallible;
use std::io;
use std::net::TcpStream;
use std::os::fd::{AsFd as _, BorrowedFd, RawFd};
use std::os::linux::net::TcpStreamExt as _;
use std::time::Duration;

use muster_sys::session::{copy_descriptor, pidfd_open};
use tokio::time::{Instant, sleep};

/// `ssh` closes all descriptors above its standard streams, so its connection gets the first free one.
const SOCKET: RawFd = 3;
/// The kernel returns to delayed acknowledgements by itself.
const INTERVAL: Duration = Duration::from_millis(2);
/// A slower log-in waits for something else.
const USEFUL_FOR: Duration = Duration::from_secs(1);

/// Lets the connection of this child process of `ssh` send and acknowledge at once. If the kernel does not allow that, or if
/// the process has a proxy, the log-in only takes longer.
pub(crate) async fn avoid_delays(process: Option<u32>) -> Infallible {
    if let Some(Ok(process)) = process.map(pidfd_open) {
        let end = Instant::now() + USEFUL_FOR;
        while Instant::now() < end {
            sleep(INTERVAL).await;
            // Before the connection exists, the descriptor is closed, or is that of a file.
            set_options(process.as_fd()).ok();
        }
    }
    std::future::pending().await
}

fn set_options(process: BorrowedFd<'_>) -> io::Result<()> {
    let socket = TcpStream::from(copy_descriptor(process, SOCKET)?);
    socket.set_nodelay(true)?;
    socket.set_quickack(true)
}
