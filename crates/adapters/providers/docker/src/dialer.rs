//! Connects to addresses in a scope's network: directly over the engine's bridge if that is on this machine, or else through a
//! program that the engine runs in the container. So remote engines, engines in virtual machines and rootless ones need no open port.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use muster_containers::Engine;
use muster_provider::Dialer;
use muster_stdx::{OnError, Supervisor};
use muster_sys::ping::ping;
use nix::ifaddrs::getifaddrs;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};

use crate::connection::Connection;
use crate::inside::{DIAL, PING};
use crate::machine::{ADDRESS, Listed, SCOPE, list};
use crate::network::{self, Network, Subnet};
use crate::program::PROGRAM;
use crate::relay::Relay;

/// The timeout of one attempt; the caller limits the total time.
const PING_LIMIT: Duration = Duration::from_secs(1);
/// Each connection through the engine starts a process in the container, and over ssh needs a login.
const RELAY_STARTS_MAX: usize = 4;
/// A busy engine needs many seconds to start that process. For a stopped or paused container it refuses at once.
const RELAY_START_LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct NetworkDialer {
    connection: Arc<Connection>,
    supervisor: Supervisor,
    /// Set when a network was found; read again if its bridge is gone.
    network: Mutex<Option<Network>>,
    containers: Mutex<HashMap<IpAddr, String>>,
}

impl NetworkDialer {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, supervisor: Supervisor::new(), network: Mutex::default(), containers: Mutex::default() }
    }

    async fn engine(&self) -> io::Result<&Engine> {
        self.connection.engine("connect").await.map_err(io::Error::other)
    }

    /// The network's addresses, if its bridge is a device of this machine.
    async fn bridged(&self, engine: &Engine) -> io::Result<Option<Subnet>> {
        if !engine.host().is_local() {
            return Ok(None);
        }
        let subnet = |network: &Network| has_bridge(network, engine.is_podman()).then_some(network.subnet);
        let known = self.network.lock().clone();
        if let Some(subnet) = known.as_ref().and_then(subnet) {
            return Ok(Some(subnet));
        }
        let network = network::find(engine, &self.connection.scope).await.map_err(io::Error::other)?;
        let network = network.ok_or(io::ErrorKind::NetworkUnreachable)?;
        Ok(subnet(self.network.lock().insert(network)))
    }

    async fn is_local(&self, address: IpAddr) -> io::Result<bool> {
        Ok(self.bridged(self.engine().await?).await?.is_some_and(|subnet| subnet.contains(address)))
    }

    /// The running container that has this address.
    async fn container(&self, address: IpAddr) -> io::Result<String> {
        if let Some(known) = self.containers.lock().get(&address) {
            return Ok(known.clone());
        }
        let labels = [format!("{SCOPE}={}", self.connection.scope.id), format!("{ADDRESS}={address}")];
        let found = list(self.engine().await?, &labels).await.map_err(io::Error::other)?;
        let found = found.iter().filter(|listed| listed.is_machine()).find_map(Listed::container);
        let container = found.ok_or(io::ErrorKind::HostUnreachable)?.to_owned();
        self.containers.lock().insert(address, container.clone());
        Ok(container)
    }

    /// Runs this program in the container; returns when it has reported success.
    async fn run(&self, address: IpAddr, action: &str, target: &str) -> io::Result<Relay<TokioIo<Upgraded>>> {
        let container = self.container(address).await?;
        let command = [PROGRAM, "container", action, target];
        let io = match self.engine().await?.exec(&container, &command).await {
            Ok(io) => io,
            Err(error) => {
                // Another container may have the address now.
                self.containers.lock().remove(&address);
                return Err(io::Error::other(error));
            }
        };
        Relay::open(io).await
    }

    /// Creates a local connection whose other end is forwarded to the container.
    async fn forwarded_connection(&self, relay: Relay<TokioIo<Upgraded>>) -> io::Result<TcpStream> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let ours = TcpStream::connect(listener.local_addr()?).await?;
        // Another process on this machine may have connected first.
        let theirs = loop {
            let (theirs, caller) = listener.accept().await?;
            if caller == ours.local_addr()? {
                break theirs;
            }
        };
        ours.set_nodelay(true)?;
        theirs.set_nodelay(true)?;
        self.supervisor.spawn("connection into a container", OnError::Log, relay.carry(theirs));
        Ok(ours)
    }
}

#[async_trait]
impl Dialer for NetworkDialer {
    async fn look_up(&self, _address: IpAddr) -> io::Result<()> {
        if self.network.lock().is_some() {
            return Ok(());
        }
        self.bridged(self.engine().await?).await.map(drop)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        if self.is_local(address.ip()).await? {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            return Ok(stream);
        }
        let relay = self.run(address.ip(), DIAL, &address.to_string()).await?;
        self.forwarded_connection(relay).await
    }

    fn connect_overhead(&self, _address: IpAddr) -> Duration {
        let known = self.connection.connected().zip(self.network.lock().clone());
        let is_direct = known.is_some_and(|(engine, network)| has_bridge(&network, engine.is_podman()));
        if is_direct { Duration::ZERO } else { RELAY_START_LIMIT }
    }

    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        if !self.is_local(address).await? {
            return self.run(address, PING, &address.to_string()).await.map(drop);
        }
        loop {
            let answered =
                tokio::task::spawn_blocking(move || ping(address, PING_LIMIT)).await.map_err(io::Error::other)?;
            match answered {
                Err(error) if matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => {}
                answered => return answered,
            }
        }
    }

    async fn connects_max(&self) -> Option<usize> {
        let engine = self.connection.connected().filter(|_| self.connection.scope.is_remembered())?;
        self.bridged(engine).await.ok()?.is_none().then_some(RELAY_STARTS_MAX)
    }
}

/// Docker names a bridge after its network. Podman numbers them; the engine's address on it is known.
fn has_bridge(network: &Network, is_podman: bool) -> bool {
    let name = format!("br-{}", network.id.get(..12).unwrap_or(&network.id));
    let is_it = |device: &str| if is_podman { device.starts_with("podman") } else { device == name };
    let gateway = network.subnet.gateway();
    let Ok(devices) = getifaddrs() else { return false };
    devices.into_iter().any(|device| {
        let own =
            device.address.as_ref().and_then(|address| address.as_sockaddr_in()).map(nix::sys::socket::SockaddrIn::ip);
        is_it(&device.interface_name) && own == Some(gateway)
    })
}
