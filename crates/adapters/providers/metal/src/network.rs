//! Reaches machines in the boot network, and finds out which of its addresses are in use.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use muster_api::AGENT_PORT;
use muster_netboot::InterfaceChoice;
use muster_provider::Dialer;
use muster_types::Mac;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

const PORT_TIMEOUT: Duration = Duration::from_secs(1);
const ARP_TIMEOUT: Duration = Duration::from_secs(1);
/// Linux checks an old entry of its ARP table five seconds after its next use, for three seconds.
const ARP_EXPIRY_SECONDS: u32 = 9;
const DISCARD_PORT: u16 = 9;

pub(crate) struct DirectDialer;

#[async_trait]
impl Dialer for DirectDialer {
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(address).await
    }

    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        let ping = move || muster_sys::ping::ping(address, Duration::from_secs(5));
        tokio::task::spawn_blocking(ping).await.map_err(io::Error::other)?
    }
}

pub(crate) async fn has_agent(address: Ipv4Addr) -> bool {
    matches!(timeout(PORT_TIMEOUT, TcpStream::connect((address, AGENT_PORT))).await, Ok(Ok(_)))
}

/// The card that has the address, unless it is `own`. `None` also if the address is not on the link of the interface.
pub(crate) async fn other_user(interface: Option<&str>, address: Ipv4Addr, own: Option<Mac>) -> Option<Mac> {
    let interface = muster_netboot::interface(&InterfaceChoice::Name(interface?.to_owned())).ok()?;
    let local = interface.addresses.iter().find(|local| local.contains(&address))?.addr();
    if interface.addresses.iter().any(|local| local.addr() == address) {
        return interface.mac;
    }
    let (socket, mut user) = (UdpSocket::bind((local, 0)).await.ok()?, None);
    for _ in 0..ARP_EXPIRY_SECONDS {
        socket.send_to(&[], (address, DISCARD_PORT)).await.ok();
        sleep(ARP_TIMEOUT).await;
        let table = fs_err::read_to_string("/proc/net/arp").ok()?;
        user = Some(neighbour(&table, address).filter(|user| Some(*user) != own)?);
    }
    user
}

fn neighbour(table: &str, address: Ipv4Addr) -> Option<Mac> {
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [own, _, flags, mac, ..] if own.parse() == Ok(address) && flags != "0x0" => mac.parse().ok(),
        _ => None,
    })
}
