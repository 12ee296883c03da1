//! Removes the pauses of TCP from a log-in.
//!
//! OpenSSH turns off Nagle's algorithm only when the session is open, and has no setting for that. Until then, each side twice sends
//! small packets in a row, and the second waits 40 ms for the delayed acknowledgement of the first. In a local network, these
//! pauses take half of the time of a log-in.

use std::convert::Infallible;
use std::net::TcpStream;
use std::os::fd::{AsFd as _, RawFd};
use std::os::linux::net::TcpStreamExt as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_sys::session::{copy_descriptor, pidfd_open};
use nix::errno::Errno;
use tokio::time::{Instant, sleep};

/// `ssh` closes all descriptors above its standard streams, so its connection gets the first free one.
const SOCKET: RawFd = 3;
/// The kernel returns to delayed acknowledgements by itself.
const INTERVAL: Duration = Duration::from_millis(2);
/// A slower log-in waits for something else.
const USEFUL_FOR: Duration = Duration::from_secs(1);

/// A filter of system calls may kill the process for copying a descriptor, and a security module may log each refusal.
static MAY_COPY: LazyLock<AtomicBool> = LazyLock::new(|| {
    let status = fs_err::read_to_string("/proc/self/status");
    AtomicBool::new(status.is_ok_and(|status| status.lines().any(|line| line == "Seccomp:\t0")))
});

/// Lets the connection of this child process of `ssh` send and acknowledge at once. If the kernel does not allow that, or if
/// the process has a proxy, the log-in only takes longer.
pub(crate) async fn avoid_delays(process: Option<u32>) -> Infallible {
    if let Some(Ok(process)) = process.filter(|_| MAY_COPY.load(Ordering::Relaxed)).map(pidfd_open) {
        let end = Instant::now() + USEFUL_FOR;
        while Instant::now() < end {
            sleep(INTERVAL).await;
            match copy_descriptor(process.as_fd(), SOCKET).map(TcpStream::from) {
                // Before the connection exists, the descriptor is that of a file, or is closed.
                Ok(socket) => drop(socket.set_nodelay(true).and_then(|()| socket.set_quickack(true))),
                Err(error) => match error.raw_os_error().map(Errno::from_raw) {
                    Some(Errno::EBADF) => {}
                    Some(Errno::ESRCH) => break,
                    _ => {
                        MAY_COPY.store(false, Ordering::Relaxed);
                        break;
                    }
                },
            }
        }
    }
    std::future::pending().await
}
