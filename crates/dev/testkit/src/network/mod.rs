//! Separate networks for tests, with only a loopback device, so that all addresses and ports are free.

pub(crate) mod nat_sites;
pub mod pxe;
mod rack;

use std::fs::File;
use std::process::Command;

use nix::sched::{CloneFlags, setns, unshare};

pub use self::rack::Rack;

/// Removed when this is dropped and no process uses it any more.
pub struct Network(File);

/// While this exists, its thread is in the network, as are all processes and connections that it starts.
#[must_use]
pub struct Inside {
    before: File,
}

impl Network {
    /// Requires what `require_networks` checks.
    #[expect(clippy::new_without_default, reason = "making one changes the machine")]
    pub fn new() -> Self {
        let inside = Inside { before: current() };
        unshare(CloneFlags::CLONE_NEWNET).expect("root may make a network");
        let up = Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("`ip` is installed");
        assert!(up.success(), "the loopback device cannot be set up: {up}");
        let network = Self(current());
        drop(inside);
        network
    }

    /// The one that a process is in.
    pub fn of(process: u32) -> Self {
        Self(fs_err::File::open(format!("/proc/{process}/ns/net")).expect("it runs").into_parts().0)
    }

    /// A path by which other programs can name it.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(&self.0))
    }

    pub fn enter(&self) -> Inside {
        let inside = Inside { before: current() };
        setns(&self.0, CloneFlags::CLONE_NEWNET).expect("root may enter a network");
        inside
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        setns(&self.before, CloneFlags::CLONE_NEWNET).expect("a thread may go back to where it was");
    }
}

/// The network of the current thread.
fn current() -> File {
    fs_err::File::open("/proc/thread-self/ns/net").expect("Linux has /proc").into_parts().0
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn addresses_of_another_network_are_free_and_out_of_reach() {
        crate::require_networks();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let network = Network::new();
        let inside = network.enter();
        assert!(TcpStream::connect(address).is_err());
        assert!(TcpListener::bind(address).is_ok());
        drop(inside);
        assert!(TcpStream::connect(address).is_ok());
    }
}
