//! Finds the user at the other end of a TCP connection within this machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use parking_lot::Mutex;

/// From `linux/sock_diag.h` and `linux/inet_diag.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const ANY_COOKIE: [u8; 8] = [0xff; 8];
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = HEADER_BYTES + 56;
/// Offsets of fields in `struct inet_diag_msg`, after the header.
const PORTS: usize = HEADER_BYTES + 4;
const UID: usize = HEADER_BYTES + 64;
const INODE: usize = HEADER_BYTES + 68;
const ANSWER_BYTES: usize = HEADER_BYTES + 72;
/// Attributes follow the response; what exceeds this size is cut off and ignored.
const BUFFER_BYTES: usize = 4096;

/// Asks the kernel for the owner of a socket (`sock_diag(7)`): in the network namespace and with the user ids of the process that
/// opened this, whichever process uses it later.
#[derive(Debug)]
pub struct SocketOwners(Mutex<OwnedFd>);

impl SocketOwners {
    /// For the clients of a listener of this process. Fails if the kernel cannot tell their owners.
    pub fn of(listener: SocketAddr) -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC;
        let socket = socket(AddressFamily::Netlink, SockType::Datagram, flags, SockProtocol::NetlinkSockDiag)?;
        let owners = Self::from(socket);
        let nobody = match listener.ip().to_canonical() {
            IpAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            IpAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
        };
        // Without the module, no socket is ever found.
        let missing = || io::Error::new(io::ErrorKind::Unsupported, "the kernel module tcp_diag is missing");
        owners.owner(listener, nobody)?.ok_or_else(missing)?;
        Ok(owners)
    }

    /// The user id of the client of a connection that this process has accepted. `None` if it has disconnected.
    pub fn client(&self, here: SocketAddr, peer: SocketAddr) -> io::Result<Option<u32>> {
        Ok(self.ends(here, peer)?.map(|(_, client)| client))
    }

    /// Whether the other end of a connection belongs to root, or to the user who owns this end.
    pub fn is_trusted(&self, here: SocketAddr, peer: SocketAddr) -> io::Result<bool> {
        Ok(self.ends(here, peer)?.is_some_and(|(own, client)| client == 0 || client == own))
    }

    /// The user ids of this end and of the client. This end is queried last: after the client has disconnected, another process may
    /// use its port, while the data that it sent can still be read. Then this end is closed, or not accepted yet.
    fn ends(&self, here: SocketAddr, peer: SocketAddr) -> io::Result<Option<(u32, u32)>> {
        let client = self.owner(peer, here)?;
        Ok(self.owner(here, peer)?.zip(client))
    }

    /// The user id of the program with the end `local` of the connection to `remote`. `None` if no process on this machine has it
    /// (any more). Such a socket would be reported as root's.
    fn owner(&self, local: SocketAddr, remote: SocketAddr) -> io::Result<Option<u32>> {
        let socket = self.0.lock();
        send(socket.as_raw_fd(), &request(local, remote), MsgFlags::empty())?;
        let mut buffer = [0; BUFFER_BYTES];
        // The kernel has responded when `send` returns.
        let length = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT)?;
        answer(buffer.get(..length).unwrap_or_default(), local.port(), remote.port())
    }

    /// Duplicates the socket for another process, whose queries then count as this process's.
    pub fn try_clone(&self) -> io::Result<OwnedFd> {
        let socket = self.0.lock();
        let socket: BorrowedFd<'_> = socket.as_fd();
        socket.try_clone_to_owned()
    }
}

impl From<OwnedFd> for SocketOwners {
    fn from(socket: OwnedFd) -> Self {
        Self(Mutex::new(socket))
    }
}

/// Builds `struct nlmsghdr` with a `struct inet_diag_req_v2` that identifies one socket.
fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let mut text = Vec::with_capacity(REQUEST_BYTES);
    text.extend(u32::try_from(REQUEST_BYTES).expect("it is short").to_ne_bytes());
    text.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    text.extend(u16::try_from(libc::NLM_F_REQUEST).expect("it is 1").to_ne_bytes());
    // A sequence number and a sender id, which are not needed for one request at a time.
    text.extend([0; 8]);
    // An IPv6 socket with an IPv4 connection is found by its IPv4 addresses.
    let (local_ip, remote_ip) = (local.ip().to_canonical(), remote.ip().to_canonical());
    let family = if local_ip.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    text.extend([u8::try_from(family).expect("it is small"), u8::try_from(libc::IPPROTO_TCP).expect("it is 6"), 0, 0]);
    text.extend(u32::MAX.to_ne_bytes());
    text.extend(local.port().to_be_bytes());
    text.extend(remote.port().to_be_bytes());
    for address in [local_ip, remote_ip] {
        match address {
            IpAddr::V4(address) => {
                text.extend(address.octets());
                text.extend([0; 12]);
            }
            IpAddr::V6(address) => text.extend(address.octets()),
        }
    }
    text.extend([0; 4]);
    text.extend(ANY_COOKIE);
    text
}

fn answer(text: &[u8], local: u16, remote: u16) -> io::Result<Option<u32>> {
    let number = |at: usize| text.get(at..at + 4).and_then(|bytes| bytes.try_into().ok()).map(u32::from_ne_bytes);
    let kind = text.get(4..6).and_then(|bytes| bytes.try_into().ok()).map(u16::from_ne_bytes);
    if kind.map(i32::from) == Some(libc::NLMSG_ERROR) {
        let code = number(HEADER_BYTES).map_or(libc::EPROTO, |code| code.cast_signed().saturating_neg());
        return if code == libc::ENOENT { Ok(None) } else { Err(io::Error::from_raw_os_error(code)) };
    }
    if kind != Some(SOCK_DIAG_BY_FAMILY) || text.len() < ANSWER_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    // If the connection is gone, the kernel reports the listener at that port instead.
    let is_this = text[PORTS..PORTS + 4] == [local.to_be_bytes(), remote.to_be_bytes()].concat();
    // A socket that its program has closed has inode 0, and 0 in place of its user id.
    let is_held = number(INODE).is_some_and(|inode| inode != 0);
    Ok(number(UID).filter(|_| is_this && is_held))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn ends(listener: &TcpListener, to: SocketAddr) -> (TcpStream, TcpStream) {
        let client = TcpStream::connect(to).unwrap();
        (client, listener.accept().unwrap().0)
    }

    /// Closes this process's end. Programs that other tests are starting have a copy of it until they execute.
    fn close(end: TcpStream, owners: &SocketOwners) {
        let (local, remote) = (end.local_addr().unwrap(), end.peer_addr().unwrap());
        drop(end);
        while owners.owner(local, remote).unwrap().is_some() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_connection_has_an_owner_until_it_is_closed() {
        let own = nix::unistd::geteuid().as_raw();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let owners = SocketOwners::of(listener.local_addr().unwrap()).unwrap();
        let port = listener.local_addr().unwrap().port();
        let mapped = SocketAddr::new(Ipv4Addr::LOCALHOST.to_ipv6_mapped().into(), port);
        for to in [listener.local_addr().unwrap(), mapped] {
            let (client, server) = ends(&listener, to);
            let (peer, here) = (server.peer_addr().unwrap(), server.local_addr().unwrap());
            assert_eq!(owners.client(here, peer).unwrap(), Some(own), "{to}");
            assert!(owners.is_trusted(here, peer).unwrap());
            close(client, &owners);
            assert!(!owners.is_trusted(here, peer).unwrap());
            // Another process may listen at that port by now.
            close(server, &owners);
            let another = TcpListener::bind((Ipv4Addr::LOCALHOST, peer.port()));
            assert_eq!(owners.owner(peer, here).unwrap(), None, "{to}, {another:?}");
        }
    }

    #[test]
    fn a_client_counts_while_this_end_is_open() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let owners = SocketOwners::of(listener.local_addr().unwrap()).unwrap();
        let (client, server) = ends(&listener, listener.local_addr().unwrap());
        let (peer, here) = (server.peer_addr().unwrap(), server.local_addr().unwrap());
        close(server, &owners);
        assert!(owners.owner(peer, here).unwrap().is_some());
        assert_eq!(owners.client(here, peer).unwrap(), None);
        assert!(!owners.is_trusted(here, peer).unwrap());
        drop(client);
    }

    #[test]
    fn ipv6_is_the_same() {
        let listener = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).expect("cannot run here: loopback has no IPv6");
        let (_client, server) = ends(&listener, listener.local_addr().unwrap());
        let owners = SocketOwners::from(SocketOwners::of(listener.local_addr().unwrap()).unwrap().try_clone().unwrap());
        let found = owners.owner(server.peer_addr().unwrap(), server.local_addr().unwrap()).unwrap();
        assert_eq!(found, Some(nix::unistd::geteuid().as_raw()));
    }
}
