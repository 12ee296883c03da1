//! Connects to addresses in a scope's network: directly over the engine's bridge if that is on this machine, or else through a
//! program that the engine runs in the container. So remote engines, engines in virtual machines and rootless ones need no open port.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hyper_util::rt::TokioIo;
use muster_containers::{Engine, Frames};
use muster_provider::Dialer;
use muster_stdx::{OnError, Supervisor};
use muster_task::Stream;
use nix::ifaddrs::getifaddrs;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::connection::Connection;
use crate::inside::{CONNECTED, DIAL, PING};
use crate::machine::{ADDRESS, Listed, SCOPE, list};
use crate::network::{self, Network};
use crate::ping::ping;
use crate::program::PROGRAM;

const BUFFER_BYTES: usize = 32 * 1024;
/// The timeout of one attempt; the caller limits the total time.
const PING_LIMIT: Duration = Duration::from_secs(1);

pub(crate) struct NetworkDialer {
    connection: Arc<Connection>,
    supervisor: Supervisor,
    /// Set when a network was found; read again if its bridge is gone.
    network: Mutex<Option<Network>>,
    containers: Mutex<HashMap<IpAddr, String>>,
}

/// A program in a container that has connected, and the data that it has already sent.
struct Relay {
    io: TokioIo<hyper::upgrade::Upgraded>,
    frames: Frames,
    early: Vec<u8>,
}

impl NetworkDialer {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, supervisor: Supervisor::new(), network: Mutex::default(), containers: Mutex::default() }
    }

    async fn engine(&self) -> io::Result<&Engine> {
        self.connection.engine("connect").await.map_err(io::Error::other)
    }

    /// Whether the engine's bridge for this network is a device of this machine.
    async fn is_here(&self, address: IpAddr) -> io::Result<bool> {
        let engine = self.engine().await?;
        if !engine.host().is_here() {
            return Ok(false);
        }
        let known = self.network.lock().clone();
        let network = match known.filter(|network| has_bridge(network, engine.is_podman())) {
            Some(network) => Some(network),
            None => network::find(engine, &self.connection.scope).await.map_err(io::Error::other)?,
        };
        let Some(network) = network else { return Err(io::ErrorKind::NetworkUnreachable.into()) };
        let is_here = network.subnet.contains(address) && has_bridge(&network, engine.is_podman());
        *self.network.lock() = Some(network);
        Ok(is_here)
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
    async fn run(&self, address: IpAddr, action: &str, target: &str) -> io::Result<Relay> {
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
        let mut relay = Relay { io, frames: Frames::default(), early: Vec::new() };
        let mut complaint = Vec::new();
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = relay.io.read(&mut buffer).await?;
            relay.frames.feed(&buffer[..length], |stream, data| match stream {
                Stream::Stdout => relay.early.extend_from_slice(data),
                Stream::Stderr => complaint.extend_from_slice(data),
            });
            if relay.early.first() == Some(&CONNECTED) {
                relay.early.remove(0);
                return Ok(relay);
            }
            if length == 0 {
                return Err(refusal(&String::from_utf8_lossy(&complaint)));
            }
        }
    }

    /// Creates a local connection whose other end is forwarded to the container.
    async fn hand_over(&self, relay: Relay) -> io::Result<TcpStream> {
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
        self.supervisor.spawn("connection into a container", OnError::Log, carry(theirs, relay));
        Ok(ours)
    }
}

#[async_trait]
impl Dialer for NetworkDialer {
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        if self.is_here(address.ip()).await? {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            return Ok(stream);
        }
        let relay = self.run(address.ip(), DIAL, &address.to_string()).await?;
        self.hand_over(relay).await
    }

    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        if !self.is_here(address).await? {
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

async fn carry(owner: TcpStream, relay: Relay) -> io::Result<()> {
    let Relay { io, mut frames, early } = relay;
    let (mut from_container, mut to_container) = tokio::io::split(io);
    let (mut from_owner, mut to_owner) = owner.into_split();
    let up = async {
        tokio::io::copy(&mut from_owner, &mut to_container).await?;
        to_container.shutdown().await?;
        // The response may still be incomplete.
        std::future::pending::<io::Result<()>>().await
    };
    let down = async {
        to_owner.write_all(&early).await?;
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        loop {
            let length = from_container.read(&mut buffer).await?;
            if length == 0 {
                return to_owner.shutdown().await;
            }
            frames.feed(&buffer[..length], |stream, part| {
                if stream == Stream::Stdout {
                    data.extend_from_slice(part);
                }
            });
            to_owner.write_all(&data).await?;
            data.clear();
        }
    };
    tokio::select! {
        // The connection ends when one side fails, or the container closes it.
        result = up => result,
        result = down => result,
    }
}

/// Turns the message of the program in the container into the error that a direct connection would return.
fn refusal(complaint: &str) -> io::Error {
    let said = complaint.trim().trim_start_matches("agent: ");
    let kinds = [
        ("refused", io::ErrorKind::ConnectionRefused),
        ("unreachable", io::ErrorKind::HostUnreachable),
        ("timed out", io::ErrorKind::TimedOut),
    ];
    let kind = kinds.iter().find(|(word, _)| said.contains(word)).map_or(io::ErrorKind::Other, |(_, kind)| *kind);
    let words = if said.is_empty() { "the container ended the connection" } else { said };
    io::Error::new(kind, words.to_owned())
}
