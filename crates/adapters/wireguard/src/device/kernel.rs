//! Configures the WireGuard of the kernel by generic netlink, as `linux/wireguard.h` defines it.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::{Duration, SystemTime};

use ipnet::Ipv4Net;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

use super::{Change, KEEPALIVE_SECONDS, PeerState};
use crate::{INTERFACE, PrivateKey, PublicKey};

/// The bytes of `nlmsghdr` and `genlmsghdr`.
const HEADER: usize = 20;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const REQUEST: u16 = 1;
const ACK: u16 = 4;
const DUMP: u16 = 0x300;
const NESTED: u16 = 0x8000;
const INET: u16 = 2;
const INET6: u16 = 10;

const CONTROLLER: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;

const GET_DEVICE: u8 = 0;
const SET_DEVICE: u8 = 1;
const DEVICE_NAME: u16 = 2;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;
const PEER_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_HANDSHAKE: u16 = 6;
const PEER_ALLOWED: u16 = 9;
const REMOVE_PEER: u32 = 1;
const REPLACE_ALLOWED: u32 = 2;
const ALLOWED_FAMILY: u16 = 1;
const ALLOWED_ADDRESS: u16 = 2;
const ALLOWED_PREFIX: u16 = 3;

/// An attribute has at most 64 KiB.
const ALLOWED_PER_MESSAGE: usize = 1000;

pub(super) struct Kernel {
    socket: OwnedFd,
    family: u16,
}

impl Kernel {
    pub(super) fn open(key: &PrivateKey, port: u16) -> io::Result<Self> {
        let socket =
            socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkGeneric)?;
        let mut kernel = Self { socket, family: CONTROLLER };
        let replies = kernel.call(GET_FAMILY, ACK, &attribute(FAMILY_NAME, b"wireguard\0"))?;
        let id = replies.iter().find_map(|reply| find(reply, FAMILY_ID)?.first_chunk().copied());
        kernel.family = u16::from_ne_bytes(id.ok_or(io::ErrorKind::InvalidData)?);
        kernel.set(
            &[attribute(DEVICE_PRIVATE_KEY, key.0.expose()), attribute(DEVICE_PORT, &port.to_ne_bytes())].concat(),
        )?;
        Ok(kernel)
    }

    pub(super) fn change(&self, key: PublicKey, change: Change<'_>) -> io::Result<()> {
        let set_peer = |content: &[u8]| {
            let peer = attribute(NESTED, &[&attribute(PEER_KEY, &key.0), content].concat());
            self.set(&attribute(DEVICE_PEERS | NESTED, &peer))
        };
        let flags = |flags: u32| attribute(PEER_FLAGS, &flags.to_ne_bytes());
        let (Change::Add(setting) | Change::Allow(setting)) = change else { return set_peer(&flags(REMOVE_PEER)) };
        let mut chunks = setting.allowed.chunks(ALLOWED_PER_MESSAGE);
        let mut first = [flags(REPLACE_ALLOWED), allowed(chunks.next().unwrap_or_default())].concat();
        if let (Change::Add(_), Some(endpoint)) = (change, setting.endpoint) {
            first.extend(attribute(PEER_ENDPOINT, &encode_endpoint(endpoint)));
            first.extend(attribute(PEER_KEEPALIVE, &KEEPALIVE_SECONDS.to_ne_bytes()));
        }
        set_peer(&first)?;
        chunks.try_for_each(|more| set_peer(&allowed(more)))
    }

    pub(super) fn peers(&self) -> io::Result<BTreeMap<PublicKey, PeerState>> {
        let mut peers = BTreeMap::new();
        for reply in self.call(GET_DEVICE, DUMP, &name())? {
            for (_, peer) in attributes(find(&reply, DEVICE_PEERS).unwrap_or_default()) {
                let Some(key) = find(peer, PEER_KEY).and_then(<[u8]>::first_chunk) else { continue };
                let seconds = find(peer, PEER_HANDSHAKE).and_then(<[u8]>::first_chunk).copied().map(u64::from_ne_bytes);
                let age =
                    |seconds| (SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)).elapsed().unwrap_or_default();
                // A peer with many addresses continues in the next reply, with only its key.
                peers.entry(PublicKey(*key)).or_insert(PeerState {
                    endpoint: find(peer, PEER_ENDPOINT).and_then(decode_endpoint),
                    handshake_age: seconds.filter(|seconds| *seconds > 0).map(age),
                });
            }
        }
        Ok(peers)
    }

    fn set(&self, content: &[u8]) -> io::Result<()> {
        self.call(SET_DEVICE, ACK, &[&name(), content].concat()).map(drop)
    }

    /// Returns the attributes of each reply. The kernel answers without delay.
    fn call(&self, command: u8, flags: u16, content: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let length = u32::try_from(HEADER + content.len()).map_err(io::Error::other)?.to_ne_bytes();
        let (family, flags) = (self.family.to_ne_bytes(), (REQUEST | flags).to_ne_bytes());
        let request = [&length[..], &family, &flags, &[0; 8], &[command, 1, 0, 0], content].concat();
        send(self.socket.as_raw_fd(), &request, MsgFlags::empty())?;
        let (mut replies, mut buffer) = (Vec::new(), vec![0; 64 << 10]);
        loop {
            let received = recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            let mut rest = &buffer[..received];
            while let Some(&[a, b, c, d, kind_0, kind_1, .., e, f, g, h]) = rest.first_chunk::<HEADER>() {
                if matches!(u16::from_ne_bytes([kind_0, kind_1]), ERROR | DONE) {
                    let code = i32::from_ne_bytes([e, f, g, h]);
                    return if code == 0 { Ok(replies) } else { Err(io::Error::from_raw_os_error(-code)) };
                }
                let end = u32::from_ne_bytes([a, b, c, d]) as usize;
                replies.push(rest.get(HEADER..end).ok_or(io::ErrorKind::InvalidData)?.to_vec());
                rest = rest.get(end.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}

fn name() -> Vec<u8> {
    attribute(DEVICE_NAME, format!("{INTERFACE}\0").as_bytes())
}

fn allowed(networks: &[Ipv4Net]) -> Vec<u8> {
    let entry = |network: &Ipv4Net| {
        let family = attribute(ALLOWED_FAMILY, &INET.to_ne_bytes());
        let address = attribute(ALLOWED_ADDRESS, &network.addr().octets());
        attribute(NESTED, &[family, address, attribute(ALLOWED_PREFIX, &[network.prefix_len()])].concat())
    };
    attribute(PEER_ALLOWED | NESTED, &networks.iter().flat_map(entry).collect::<Vec<u8>>())
}

fn attribute(kind: u16, content: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + content.len()).expect("long lists are sent in parts");
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), content].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let &[a, b, c, d] = bytes.first_chunk()?;
        let end = usize::from(u16::from_ne_bytes([a, b]));
        let content = bytes.get(4..end)?;
        bytes = bytes.get(end.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([c, d]) & !NESTED, content))
    })
}

fn find(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find_map(|(kind, content)| (kind == wanted).then_some(content))
}

/// `sockaddr_in` or `sockaddr_in6`.
fn encode_endpoint(endpoint: SocketAddr) -> Vec<u8> {
    let port = endpoint.port().to_be_bytes();
    match endpoint.ip() {
        IpAddr::V4(address) => [&INET.to_ne_bytes()[..], &port, &address.octets(), &[0; 8]].concat(),
        IpAddr::V6(address) => [&INET6.to_ne_bytes()[..], &port, &[0; 4], &address.octets(), &[0; 4]].concat(),
    }
}

fn decode_endpoint(bytes: &[u8]) -> Option<SocketAddr> {
    let (&[a, b, c, d], rest) = bytes.split_first_chunk()?;
    let address = match u16::from_ne_bytes([a, b]) {
        INET => IpAddr::from(*rest.first_chunk::<4>()?),
        _ => IpAddr::from(*rest.get(4..)?.first_chunk::<16>()?),
    };
    Some(SocketAddr::new(address, u16::from_be_bytes([c, d])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_have_the_sizes_that_the_kernel_requires() {
        for (text, size) in
            [("192.0.2.1:7380", size_of::<libc::sockaddr_in>()), ("[2001:db8::1]:1", size_of::<libc::sockaddr_in6>())]
        {
            let bytes =
                [attribute(1, b"odd"), attribute(PEER_ENDPOINT, &encode_endpoint(text.parse().unwrap()))].concat();
            let found = find(&bytes, PEER_ENDPOINT).unwrap();
            assert_eq!((found.len(), decode_endpoint(found)), (size, text.parse().ok()));
        }
    }
}
