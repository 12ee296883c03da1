//! Reserves loopback ports for servers of tests.

use std::ops::Range;
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, bind, setsockopt, socket, sockopt};
use parking_lot::Mutex;

/// Below the ports that the kernel assigns by itself, so that they are also free for UDP.
const PORTS: Range<u16> = 15_000..32_000;

/// A port that is reserved until this process ends, also while its server restarts. The server must set `SO_REUSEADDR`, as
/// nearly all do.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<Vec<OwnedFd>> = Mutex::new(Vec::new());
    let mut reserved = RESERVED.lock();
    // Processes begin at different ports, which keeps the search short.
    let first = (std::process::id() as usize * 97 + reserved.len()) % PORTS.len();
    let mut ports = PORTS.skip(first).chain(PORTS.take(first));
    let (port, socket) = ports.find_map(|port| Some((port, reserve(port).ok()?))).expect("loopback has a free port");
    reserved.push(socket);
    port
}

/// Binds without `SO_REUSEADDR`, which fails if any other socket has the port. Setting it afterwards admits the server, because
/// this socket never listens; see socket(7).
fn reserve(port: u16) -> nix::Result<OwnedFd> {
    let socket = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    bind(socket.as_raw_fd(), &SockaddrIn::new(0, 0, 0, 0, port))?;
    setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use nix::errno::Errno;

    use super::*;

    #[test]
    fn a_port_is_reserved_before_and_after_its_server_runs() {
        let address = (Ipv4Addr::LOCALHOST, free_port());
        assert_eq!(reserve(address.1).err(), Some(Errno::EADDRINUSE));
        assert!(TcpStream::connect(address).is_err());
        drop(TcpListener::bind(address).unwrap());
        assert_eq!(reserve(address.1).err(), Some(Errno::EADDRINUSE));
    }
}
