//! The DHCP and proxyDHCP server (RFC 2131, RFC 4578, PXE 2.1).

mod answer;
mod packet;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use muster_types::Timestamp;
use tokio::net::UdpSocket;

pub use self::packet::{Kind, Packet, option};
use crate::limits::RateLimit;
use crate::state::Shared;

pub const SERVER_PORT: u16 = 67;
pub const CLIENT_PORT: u16 = 68;
/// Where UEFI asks a proxy for its boot file.
pub const PROXY_PORT: u16 = 4011;
/// The value of `option::MARK` in the service's replies, and in its search for other servers.
pub(crate) const MARK: &[u8] = b"muster";

const REQUESTS_PER_SECOND: u32 = 20;
/// For all unknown machines together, whose number has no limit.
const UNKNOWN_REQUESTS_PER_SECOND: u32 = 1000;

pub(crate) async fn serve(shared: Arc<Shared>, socket: UdpSocket, server: SocketAddrV4) -> io::Result<()> {
    let is_proxy_port = socket.local_addr()?.port() == PROXY_PORT;
    let (mut of_each, mut of_unknown) =
        (RateLimit::new(REQUESTS_PER_SECOND), RateLimit::new(UNKNOWN_REQUESTS_PER_SECOND));
    let mut of_each_unknown = RateLimit::new(REQUESTS_PER_SECOND);
    let mut buffer = vec![0; 2048];
    loop {
        let (length, source) = socket.recv_from(&mut buffer).await?;
        let Some(request) = Packet::parse(&buffer[..length]) else { continue };
        let reply = shared.with(|state| {
            let is_allowed = match state.machine(request.mac) {
                Some(_) => of_each.allows(request.mac),
                // By the last two bytes, which bounds the table.
                None => of_each_unknown.allows(request.mac.bytes().last_chunk::<2>().copied()) && of_unknown.allows(()),
            };
            let context = answer::Context { server, is_proxy_port, now: Timestamp::now() };
            is_allowed.then(|| answer::answer(state, context, &request)).flatten()
        });
        let Some(reply) = reply else { continue };
        // A client without an address cannot be reached by unicast without changing the kernel's table of neighbours.
        let destination = if is_proxy_port && !source.ip().is_unspecified() {
            source
        } else if reply.client_address.is_unspecified() {
            SocketAddr::from((Ipv4Addr::BROADCAST, CLIENT_PORT))
        } else {
            SocketAddr::from((reply.client_address, CLIENT_PORT))
        };
        // Replies to absent addresses wait in the socket's buffer. If that is full, the client will ask again.
        if let Err(error) = socket2::SockRef::from(&socket).send_to(&reply.to_bytes(), &destination.into()) {
            tracing::debug!(%error, mac = %request.mac, "cannot send a DHCP reply");
        }
    }
}
