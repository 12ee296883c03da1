//! Finds other DHCP servers on a link by asking for offers, none of which is accepted.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::dhcp::{CLIENT_PORT, Kind, MARK, Packet, SERVER_PORT, option};
use crate::{BootError, Interface, Mac};

/// dnsmasq pings an address for three seconds before it offers it. The requests are sent twice, in case some are lost.
const WAITS: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(3300)];
/// Each request may reserve an address of the site for a minute.
const MACS_MAX: usize = 8;
const SERVERS_MAX: usize = 16;
/// A locally administered address, for which a server answers that answers everybody.
pub(crate) const STRANGER: [u8; 6] = [0x02, 0x6d, 0x75, 0x73, 0x74, 0x72];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherServer {
    pub address: Ipv4Addr,
    pub kind: ServerKind,
    /// Where its offers send clients for their files. For Secure Boot with proxyDHCP, that must be the boot service.
    pub next_server: Option<Ipv4Addr>,
    pub has_boot_file: bool,
    /// The machines that it has answered, with the address offered to each, if any.
    pub offers: Vec<(Mac, Option<Ipv4Addr>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerKind {
    GivesAddresses,
    /// It names only boot files.
    Proxy,
    /// A boot service that serves one of the machines, perhaps the caller's own. One that serves only others stays silent.
    Muster,
}

/// Asks in the name of up to eight of the machines, or without any in that of a made-up one. Takes four seconds, and needs the
/// privilege for port 68. On an interface without a link it finds nothing.
pub async fn probe(interface: &Interface, macs: &[Mac]) -> Result<Vec<OtherServer>, BootError> {
    if !interface.is_up {
        return Err(BootError::InterfaceDown { interface: interface.name.clone() });
    }
    let spread = macs.iter().copied().step_by(macs.len().div_ceil(MACS_MAX).max(1));
    let macs: Vec<Mac> = spread.chain(Mac::new(STRANGER).ok().filter(|_| macs.is_empty())).collect();
    // Bound to the broadcast address, it takes no packet away from this machine's own DHCP client.
    let socket =
        interface.udp(SocketAddrV4::new(Ipv4Addr::BROADCAST, CLIENT_PORT), |socket| socket.set_reuse_address(true))?;
    let failed = |source| interface.failed(format!("UDP port {CLIENT_PORT}"), source);
    let (transaction, mut buffer, mut servers) = (rand::random(), vec![0; 2048], Vec::new());
    for wait in WAITS {
        for mac in &macs {
            socket
                .send_to(&request(*mac, transaction).to_bytes(), (Ipv4Addr::BROADCAST, SERVER_PORT))
                .await
                .map_err(failed)?;
        }
        let deadline = Instant::now() + wait;
        while let Ok(received) = timeout_at(deadline, socket.recv_from(&mut buffer)).await {
            let (length, source) = received.map_err(failed)?;
            let is_answer = |offer: &Packet| offer.kind == Kind::Offer && offer.transaction == transaction;
            if let (Some(offer), IpAddr::V4(source)) = (Packet::parse(&buffer[..length]).filter(is_answer), source.ip())
                && macs.contains(&offer.mac)
            {
                add(&mut servers, &offer, source);
            }
        }
    }
    Ok(servers)
}

fn request(mac: Mac, transaction: [u8; 4]) -> Packet {
    let mut request = Packet::new(Kind::Discover, mac, transaction);
    request.set(option::VENDOR_CLASS, "PXEClient:Arch:00007:UNDI:003016");
    request.set(option::ARCHITECTURE, [0, 7]);
    request.set(option::INTERFACE_VERSION, [1, 3, 16]);
    request.set(option::PARAMETERS, [option::SUBNET_MASK, option::ROUTER, option::VENDOR_CLASS, option::BOOT_FILE]);
    request.set(option::MARK, MARK);
    request
}

fn add(servers: &mut Vec<OtherServer>, offer: &Packet, source: Ipv4Addr) {
    let given = |address: Ipv4Addr| (!address.is_unspecified()).then_some(address);
    let (address, offered) = (offer.address(option::SERVER_ID).unwrap_or(source), given(offer.your_address));
    let kind = match offered {
        _ if offer.option(option::MARK) == Some(MARK) => ServerKind::Muster,
        Some(_) => ServerKind::GivesAddresses,
        None => ServerKind::Proxy,
    };
    if let Some(known) = servers.iter_mut().find(|known| (known.address, known.kind) == (address, kind)) {
        if known.offers.iter().all(|(mac, _)| *mac != offer.mac) {
            known.offers.push((offer.mac, offered));
        }
    } else if servers.len() < SERVERS_MAX {
        let has_boot_file = !offer.file.is_empty() || offer.option(option::BOOT_FILE).is_some();
        let (next_server, offers) = (given(offer.next_server), vec![(offer.mac, offered)]);
        servers.push(OtherServer { address, kind, next_server, has_boot_file, offers });
    }
}
