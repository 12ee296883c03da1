//! Finds a network interface, and opens sockets that use no other.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{setsockopt, sockopt};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};

use crate::{BootError, Mac};

/// Holds the requests of some thousand machines that are turned on together.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InterfaceChoice {
    Name(String),
    Mac(Mac),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub index: usize,
    pub mac: Option<Mac>,
    /// Each with its prefix length.
    pub addresses: Vec<Ipv4Net>,
    pub is_up: bool,
    /// Whether a cable connects it to something that is on.
    pub has_link: bool,
}

/// Bridges, bonds and VLANs share the MAC of a card: of those, the first with an address is chosen.
pub fn interface(choice: &InterfaceChoice) -> Result<Interface, BootError> {
    interface_in(choice, None)
}

/// Prefers an interface with an address in the subnet.
pub(crate) fn interface_in(choice: &InterfaceChoice, subnet: Option<Ipv4Net>) -> Result<Interface, BootError> {
    let all = interfaces().map_err(|source| BootError::Interfaces { source })?;
    let matching = all.values().filter(|interface| match choice {
        InterfaceChoice::Name(name) => interface.name == *name,
        InterfaceChoice::Mac(mac) => interface.mac == Some(*mac),
    });
    let best = matching.min_by_key(|interface| (interface.address_in(subnet).is_err(), interface.index));
    best.cloned().ok_or_else(|| BootError::NoInterface {
        wanted: choice.to_string(),
        found: all.keys().filter(|name| *name != "lo").cloned().collect(),
    })
}

fn interfaces() -> io::Result<BTreeMap<String, Interface>> {
    let mut all = BTreeMap::<String, Interface>::new();
    for entry in getifaddrs()? {
        // Further addresses may have labels, such as `eno1:1`.
        let name = entry.interface_name.split(':').next().unwrap_or_default().to_owned();
        let interface = all.entry(name.clone()).or_insert_with(|| Interface { name, ..Interface::default() });
        interface.is_up = entry.flags.contains(InterfaceFlags::IFF_UP);
        interface.has_link = entry.flags.contains(InterfaceFlags::IFF_RUNNING);
        let Some(address) = entry.address else { continue };
        if let Some(link) = address.as_link_addr() {
            interface.index = link.ifindex();
            interface.mac = link.addr().and_then(|bytes| Mac::new(bytes).ok());
        }
        let mask = entry.netmask.as_ref().and_then(|mask| mask.as_sockaddr_in());
        if let Some((address, mask)) = address.as_sockaddr_in().zip(mask) {
            interface.addresses.extend(Ipv4Net::with_netmask(address.ip(), mask.ip()).ok());
        }
    }
    Ok(all)
}

impl Interface {
    /// The address that the service uses: the first in the subnet, or without one the first of all.
    pub fn address_in(&self, subnet: Option<Ipv4Net>) -> Result<Ipv4Addr, BootError> {
        if !self.is_up {
            return Err(BootError::InterfaceDown { interface: self.name.clone() });
        }
        let mut addresses = self.addresses.iter().map(Ipv4Net::addr);
        let found = addresses.find(|address| subnet.is_none_or(|subnet| subnet.contains(address)));
        found.ok_or_else(|| BootError::NoAddress { interface: self.name.clone(), subnet })
    }

    /// A port of a server, which no other program may have on this interface. Only broadcasts are shared, with the same
    /// user's boot services at other addresses.
    pub(crate) fn udp_server(&self, address: Ipv4Addr, port: u16) -> Result<UdpSocket, BootError> {
        self.udp(SocketAddrV4::new(address, port), |socket| {
            socket.set_reuse_port(address.is_broadcast())?;
            // Only root may exceed the system's limit.
            setsockopt(socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES)
                .or_else(|_| socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES))
        })
    }

    pub(crate) fn udp(
        &self,
        address: SocketAddrV4,
        prepare: impl FnOnce(&Socket) -> io::Result<()>,
    ) -> Result<UdpSocket, BootError> {
        let open = || {
            let socket = self.socket(Type::DGRAM)?;
            socket.set_broadcast(true)?;
            prepare(&socket)?;
            socket.bind(&address.into())?;
            UdpSocket::from_std(socket.into())
        };
        open().map_err(|source| self.failed(format!("UDP port {}", address.port()), source))
    }

    pub(crate) fn tcp_server(&self, address: SocketAddrV4) -> Result<TcpListener, BootError> {
        let open = || {
            let socket = self.socket(Type::STREAM)?;
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())?;
            socket.listen(1024)?;
            TcpListener::from_std(socket.into())
        };
        open().map_err(|source| self.failed(format!("TCP port {}", address.port()), source))
    }

    fn socket(&self, kind: Type) -> io::Result<Socket> {
        let socket = Socket::new(Domain::IPV4, kind, None)?;
        socket.bind_device(Some(self.name.as_bytes()))?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    }

    pub(crate) fn failed(&self, port: String, source: io::Error) -> BootError {
        let interface = self.name.clone();
        match source.kind() {
            io::ErrorKind::PermissionDenied => BootError::NotPermitted { interface, port },
            io::ErrorKind::AddrInUse => BootError::PortInUse { interface, port },
            _ => BootError::Socket { interface, port, source },
        }
    }
}

impl fmt::Display for InterfaceChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Mac(mac) => write!(f, "with the MAC {mac}"),
        }
    }
}
