//! Runs WireGuard in this process, with gotatun on a TUN device. A hub forwards packets here, so its kernel never sees them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::iter;
use std::net::IpAddr;
use std::sync::Arc;

use gotatun::device::{self, Device, Peer};
use gotatun::packet::{Ip, Packet, PacketBufPool};
use gotatun::tun::{IpRecv, IpSend, MtuWatcher};
use gotatun::udp::socket::UdpSocketFactory;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;

use super::{Change, KEEPALIVE_SECONDS, PeerState};
use crate::{INTERFACE, Interface, PrivateKey, PublicKey, TunnelError};

/// The kernel grants at most `net.core.rmem_max`.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
const FORWARDED_PACKETS_MAX: usize = 1024;
const BATCH_MAX: usize = 64;

pub(super) struct Userspace(Device<(UdpSocketFactory, Incoming, Outgoing)>);

/// Takes the packets that peers have sent.
struct Incoming {
    tun: Arc<AsyncFd<File>>,
    interface: Interface,
    forwarded: mpsc::Sender<Packet<Ip>>,
}

/// Provides the packets for peers.
struct Outgoing {
    tun: Arc<AsyncFd<File>>,
    mtu: u16,
    forwarded: mpsc::Receiver<Packet<Ip>>,
}

impl Userspace {
    pub(super) async fn open(interface: Interface, key: &PrivateKey) -> Result<Self, TunnelError> {
        let tun = Arc::new(open_tun().map_err(TunnelError::Tun)?);
        let (sender, forwarded) = mpsc::channel(FORWARDED_PACKETS_MAX);
        let incoming = Incoming { tun: Arc::clone(&tun), interface, forwarded: sender };
        let udp = device::build().with_default_udp();
        let udp = udp.udp_recv_buffer_size(SOCKET_BUFFER_BYTES).udp_send_buffer_size(SOCKET_BUFFER_BYTES);
        let builder = udp.with_ip_pair(incoming, Outgoing { tun, mtu: interface.mtu, forwarded });
        let refused = |source: device::Error| TunnelError::Port { port: interface.port, source: source.into() };
        let device = builder.with_private_key(key.secret()).with_listen_port(interface.port).build().await;
        let device = device.map_err(refused)?;
        // Opens the socket, which a device without peers has not done yet.
        device.clear_peers().await.map_err(refused)?;
        Ok(Self(device))
    }

    pub(super) async fn change(&self, key: PublicKey, change: Change<'_>) -> Result<(), device::Error> {
        let key = key.0.into();
        let (Change::Add(setting) | Change::Allow(setting)) = change else {
            return self.0.remove_peer(&key).await.map(drop);
        };
        let allowed = setting.allowed.iter().filter_map(|network| network.to_string().parse().ok());
        let mut peer = Peer::new(key).with_allowed_ips(allowed);
        if matches!(change, Change::Add(_)) {
            (peer.endpoint, peer.keepalive) = (setting.endpoint, setting.endpoint.map(|_| KEEPALIVE_SECONDS));
            return self.0.add_peer(peer).await.map(drop);
        }
        let changed = self.0.write(async |device| {
            let modified = device.modify_peer(&key, |existing| {
                existing.clear_allowed_ips();
                existing.add_allowed_ips(peer.allowed_ips);
            });
            modified.await
        });
        changed.await.map(drop)
    }

    pub(super) async fn peers(&self) -> BTreeMap<PublicKey, PeerState> {
        let peers = self.0.peers().await.into_iter().map(|found| {
            let state = PeerState { endpoint: found.peer.endpoint, handshake_age: found.stats.last_handshake };
            (PublicKey(found.peer.public_key.to_bytes()), state)
        });
        peers.collect()
    }

    pub(super) async fn stop(self) {
        self.0.stop().await;
    }
}

#[expect(deprecated, reason = "its replacement is unsafe; an owned file stays open for as long as it is watched")]
fn open_tun() -> io::Result<AsyncFd<File>> {
    AsyncFd::new(muster_sys::tun::open(INTERFACE)?)
}

impl IpSend for Incoming {
    async fn send(&mut self, packet: Packet<Ip>) -> io::Result<()> {
        let Interface { range, address, is_hub, .. } = self.interface;
        match (packet.source(), packet.destination()) {
            // It has come back from the other hub.
            (Some(source), _) if source == address => {}
            (_, Some(destination)) if destination == address => {
                let bytes = packet.into_bytes();
                return self.tun.async_io(Interest::WRITABLE, |mut tun| tun.write(&bytes).map(drop)).await;
            }
            // A full queue drops the packet, as in any router.
            (_, Some(IpAddr::V4(destination))) if is_hub && range.contains(destination) => {
                self.forwarded.try_send(packet).ok();
            }
            // The VPN does not lead into the networks of its nodes.
            _ => {}
        }
        Ok(())
    }
}

impl IpRecv for Outgoing {
    async fn recv<'a>(
        &'a mut self,
        pool: &mut PacketBufPool,
    ) -> io::Result<impl Iterator<Item = Packet<Ip>> + Send + 'a> {
        let mut buffer = pool.get();
        let first = tokio::select! {
            // Neither loses a packet when the other is first.
            Some(packet) = self.forwarded.recv() => Some(packet),
            length = self.tun.async_io(Interest::READABLE, |mut tun| tun.read(&mut buffer)) => {
                buffer.truncate(length?);
                buffer.try_into_ip().ok()
            }
        };
        let waiting = iter::from_fn(|| {
            self.forwarded.try_recv().ok().or_else(|| {
                let mut buffer = pool.get();
                let length = self.tun.try_io(Interest::READABLE, |mut tun| tun.read(&mut buffer)).ok()?;
                buffer.truncate(length);
                buffer.try_into_ip().ok()
            })
        });
        Ok(first.into_iter().chain(waiting).take(BATCH_MAX).collect::<Vec<_>>().into_iter())
    }

    fn mtu(&self) -> MtuWatcher {
        MtuWatcher::new(self.mtu)
    }
}
