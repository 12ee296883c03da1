//! Sends ICMP echo requests.

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

const ECHO_REPLY: u8 = 0;
const ECHO_REQUEST: u8 = 8;

/// Sends a request, and waits for the reply. Blocks for up to `limit`.
pub fn ping(address: IpAddr, limit: Duration) -> io::Result<()> {
    let (mut socket, kind) = open()?;
    socket.connect(&SocketAddr::new(address, 0).into())?;
    let identifier = u16::try_from(std::process::id() & 0xffff).unwrap_or_default();
    socket.write_all(&request(identifier))?;
    let until = Instant::now() + limit;
    let mut packet = [0u8; 128];
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        socket.set_read_timeout(Some(left))?;
        let length = socket.read(&mut packet)?;
        if is_reply(&packet[..length], kind, identifier) {
            return Ok(());
        }
    }
}

/// Opens a datagram socket if the kernel allows it to this user, or else a raw socket, which needs root.
fn open() -> io::Result<(Socket, Type)> {
    let socket = |kind| Socket::new(Domain::IPV4, kind, Some(Protocol::ICMPV4)).map(|socket| (socket, kind));
    socket(Type::DGRAM).or_else(|_| socket(Type::RAW))
}

/// RFC 792: type, code, checksum, identifier, sequence 1.
fn request(identifier: u16) -> [u8; 8] {
    let [high, low] = identifier.to_be_bytes();
    let mut packet = [ECHO_REQUEST, 0, 0, 0, high, low, 0, 1];
    let sum: u32 = packet.chunks(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]]))).sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    packet[2..4].copy_from_slice(&(!u16::try_from(folded & 0xffff).unwrap_or_default()).to_be_bytes());
    packet
}

/// Raw sockets return the IP header and packets for other processes; for datagram sockets the kernel sets the identifier.
fn is_reply(packet: &[u8], kind: Type, identifier: u16) -> bool {
    if kind == Type::DGRAM {
        return packet.first() == Some(&ECHO_REPLY);
    }
    let header = packet.first().map_or(0, |first| usize::from(first & 0x0f) * 4);
    let Some(icmp) = packet.get(header..header + 8) else { return false };
    icmp[0] == ECHO_REPLY && icmp[4..6] == identifier.to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_carry_a_valid_checksum_and_only_the_own_reply_counts() {
        let sent = request(0x1234);
        let sum: u32 = sent.chunks(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]]))).sum();
        assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff);
        let mut packet = vec![0x45; 20];
        packet.extend([ECHO_REPLY, 0, 0, 0, 0x12, 0x34, 0, 1]);
        assert!(is_reply(&packet, Type::RAW, 0x1234) && !is_reply(&packet, Type::RAW, 0x1235));
        assert!(is_reply(&packet[20..], Type::DGRAM, 1) && !is_reply(&sent, Type::DGRAM, 1));
    }
}
