//! Turns a machine on by a broadcast that its network card recognises.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

use crate::BmcError;

const DISCARD_PORT: u16 = 9;
/// Nothing confirms a packet.
const COPIES: usize = 3;

/// The machine must be on the same link as the interface.
pub fn wake_on_lan(interface: &str, mac: [u8; 6]) -> Result<(), BmcError> {
    send(interface, mac).map_err(|source| BmcError::WakeOnLan { interface: interface.to_owned(), source })
}

fn send(interface: &str, mac: [u8; 6]) -> io::Result<()> {
    // An empty name would leave the choice of the interface to the kernel.
    if interface.is_empty() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.set_broadcast(true)?;
    let packet = [vec![0xff; 6], mac.repeat(16)].concat();
    let everybody = SocketAddr::from((Ipv4Addr::BROADCAST, DISCARD_PORT)).into();
    (0..COPIES).try_for_each(|_| socket.send_to(&packet, &everybody).map(drop))
}
