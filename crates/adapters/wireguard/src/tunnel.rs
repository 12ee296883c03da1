//! Runs a node's tunnel: gives the choice of paths its sockets, its clock and its device. It needs neither agent nor owner.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use muster_stdx::Backoff;
use muster_types::Timestamp;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UdpSocket, UnixListener, UnixStream, lookup_host};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout};

use crate::device::{Device, remove_own};
use crate::folder::{RELOAD, Registrations, STOP};
use crate::message::Message;
use crate::paths::Paths;
use crate::sources::Sources;
use crate::{Config, Folder, PROBE_PORT, Peer, PeerStatus, PrivateKey, PublicKey, Role, Status, TunnelError};

const TICK: Duration = Duration::from_millis(500);
const RESOLVE_EVERY_MS: u64 = 5_000;
/// A temporary key works for this long after its use, in case the reply is lost.
const REPLY_WINDOW_MS: u64 = 2_000;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
const DATAGRAM_BYTES_MAX: usize = 1280;

/// The hidden command `vpn-tunnel`: runs the tunnel until it is stopped, or its settings are deleted.
pub async fn run(folder: &Folder) -> Result<(), TunnelError> {
    // Others take the lock for a moment, to see whether it is free.
    let mut backoff = Backoff::from_millis(10, 100).tries(5);
    let _lock = loop {
        match folder.lock()? {
            Some(lock) => break lock,
            None if backoff.wait().await => {}
            None => return Ok(()),
        }
    };
    let Some(config) = folder.config()? else { return Ok(()) };
    let mut tunnel = Tunnel::open(folder, config, &folder.key()?).await?;
    let result = tunnel.serve().await;
    result.and(tunnel.close().await)
}

pub(crate) struct Tunnel {
    folder: Folder,
    config: Config,
    key: PublicKey,
    device: Device,
    paths: Paths,
    socket: UdpSocket,
    begun: Instant,
    ticks: Interval,
    lookups: FuturesUnordered<BoxFuture<'static, (String, Vec<SocketAddr>)>>,
    resolve_at: u64,
    sources: BTreeMap<PublicKey, Sources>,
    registrations: Registrations,
    /// When temporary keys were used, if that was in this process.
    used_at: BTreeMap<PublicKey, u64>,
    /// Set on an invited machine: the key that it registers instead of sending probes.
    pub(crate) registers: Option<PublicKey>,
}

/// What a tunnel waits for.
pub(crate) enum Event {
    Tick,
    Message(Ipv4Addr, Message),
    Resolved(String, Vec<SocketAddr>),
}

impl Tunnel {
    pub(crate) async fn open(folder: &Folder, config: Config, key: &PrivateKey) -> Result<Self, TunnelError> {
        let registrations = folder.registrations()?;
        let opened = async {
            let device = Device::create(config.interface, key, &folder.marker()).await?;
            let socket = UdpSocket::bind((config.interface.address, PROBE_PORT)).await;
            Ok((device, socket.map_err(|source| TunnelError::Port { port: PROBE_PORT, source: source.into() })?))
        };
        let (device, socket) = match opened.await {
            Ok(opened) => opened,
            Err(error) => return remove_own(&folder.marker()).await.and(Err(error)),
        };
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            folder: folder.clone(),
            paths: Paths::new(config.interface),
            config,
            key: key.public(),
            device,
            socket,
            begun: Instant::now(),
            ticks,
            lookups: FuturesUnordered::new(),
            resolve_at: 0,
            sources: BTreeMap::new(),
            registrations,
            used_at: BTreeMap::new(),
            registers: None,
        })
    }

    pub(crate) async fn close(self) -> Result<(), TunnelError> {
        self.device.remove().await
    }

    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Whether any hub answers, and whether all do.
    pub(crate) fn hubs_answer(&self) -> (bool, bool) {
        (self.paths.hub(self.now()).is_some(), self.paths.has_all_hubs(self.now()))
    }

    async fn serve(&mut self) -> Result<(), TunnelError> {
        // Left by an earlier process, or missing.
        fs_err::remove_file(self.folder.socket()).ok();
        let listener = UnixListener::bind(self.folder.socket())?;
        self.tick().await?;
        loop {
            tokio::select! {
                // Both only wait, so neither loses anything.
                event = self.next() => match event {
                    Event::Tick if !self.folder.has_config() => return Ok(()),
                    event => self.handle(event).await?,
                },
                Ok((client, _)) = listener.accept() => if !self.answer(client).await? {
                    return Ok(());
                },
            }
        }
    }

    /// Returns false if the tunnel is to end.
    async fn answer(&mut self, mut client: UnixStream) -> Result<bool, TunnelError> {
        match timeout(CLIENT_TIMEOUT, client.read_u8()).await {
            Ok(Ok(STOP)) => return Ok(false),
            Ok(Ok(RELOAD)) => {
                // The agent starts a new process for another interface.
                let config = self.folder.config()?.filter(|config| config.interface == self.config.interface);
                let Some(config) = config else { return Ok(false) };
                self.config = config;
                self.tick().await?;
            }
            _ => {}
        }
        let status = serde_json::to_vec(&self.status().await?).map_err(io::Error::from)?;
        // The client may have given up.
        timeout(CLIENT_TIMEOUT, client.write_all(&status)).await.ok();
        Ok(true)
    }

    /// Can be cancelled.
    pub(crate) async fn next(&mut self) -> Event {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        loop {
            tokio::select! {
                // All of them only wait.
                _ = self.ticks.tick() => return Event::Tick,
                Some((name, addresses)) = self.lookups.next() => return Event::Resolved(name, addresses),
                received = self.socket.recv_from(&mut buffer) => {
                    if let Ok((length, SocketAddr::V4(from))) = received
                        && from.port() == PROBE_PORT
                        && let Some(message) = Message::decode(&buffer[..length])
                    {
                        return Event::Message(*from.ip(), message);
                    }
                }
            }
        }
    }

    pub(crate) async fn handle(&mut self, event: Event) -> Result<(), TunnelError> {
        match event {
            Event::Tick => self.tick().await?,
            Event::Message(from, Message::Register(key)) => {
                if self.register(from, key) {
                    self.send(from, &Message::Reply { reachable: Vec::new() });
                }
            }
            Event::Message(from, message) => {
                if let Some(answer) = self.paths.receive(self.now(), from, message) {
                    self.send(from, &answer);
                }
            }
            // During a failure of the resolver, the last addresses stay.
            Event::Resolved(_, addresses) if addresses.is_empty() => {}
            Event::Resolved(name, addresses) => drop(self.paths.resolved.insert(name, addresses)),
        }
        Ok(())
    }

    async fn tick(&mut self) -> Result<(), TunnelError> {
        let now = self.now();
        self.paths.set_peers(self.peers(now), now);
        if self.lookups.is_empty() && now >= self.resolve_at {
            self.resolve_at = now + RESOLVE_EVERY_MS;
            for name in self.paths.names_to_resolve(now) {
                self.lookups.push(Box::pin(async move {
                    let addresses = lookup_host(name.as_str()).await.map(Iterator::collect).unwrap_or_default();
                    (name, addresses)
                }));
            }
        }
        let peers = self.device.peers().await?;
        self.sources.retain(|key, _| peers.contains_key(key));
        for (key, state) in &peers {
            self.sources.entry(*key).or_default().see(state.endpoint, now);
        }
        let handshakes = peers.into_iter().filter_map(|(key, state)| state.handshake_age.map(|_| key)).collect();
        let probes = self.paths.tick(now, &handshakes);
        self.device.apply(self.paths.settings(now)).await?;
        for (to, probe) in probes {
            self.send(to, &self.registers.map_or(probe, Message::Register));
        }
        Ok(())
    }

    /// A datagram that cannot be sent counts as lost.
    fn send(&self, to: Ipv4Addr, message: &Message) {
        self.socket.try_send_to(&message.encode(), SocketAddr::from((to, PROBE_PORT))).ok();
    }

    /// Those of the settings, and those of invitations.
    fn peers(&self, now: u64) -> Vec<Peer> {
        let mut peers = self.config.peers.clone();
        peers.retain(|peer| self.config.expiries.get(&peer.key).is_none_or(|end| Timestamp::now() < *end));
        for invitation in &self.config.invitations {
            let is_open = match self.registrations.get(&invitation.key) {
                Some(&key) => {
                    peers.retain(|peer| peer.address != invitation.node_address);
                    peers.push(Peer { key, address: invitation.node_address, role: Role::Node });
                    self.used_at.get(&invitation.key).is_some_and(|used| now < used + REPLY_WINDOW_MS)
                }
                None => Timestamp::now() < invitation.expires_at,
            };
            peers.extend(is_open.then_some(Peer {
                key: invitation.key,
                address: invitation.address,
                role: Role::Node,
            }));
        }
        peers
    }

    /// Returns whether the invitation of this sender has registered this key.
    fn register(&mut self, from: Ipv4Addr, key: PublicKey) -> bool {
        let (invitations, now) = (&self.config.invitations, self.now());
        let Some(invitation) = invitations.iter().find(|invitation| invitation.address == from) else { return false };
        if let Some(known) = self.registrations.get(&invitation.key) {
            return *known == key;
        }
        if key == self.key
            || self.paths.peers(now).any(|(peer, _)| peer.key == key && peer.address != invitation.node_address)
        {
            return false;
        }
        let mut registrations = self.registrations.clone();
        registrations.retain(|temporary, _| invitations.iter().any(|open| open.key == *temporary));
        registrations.insert(invitation.key, key);
        // Without a record, the invitation could be used again after a restart.
        if self.folder.set_registrations(&registrations).is_err() {
            return false;
        }
        self.used_at.retain(|_, used| now < *used + REPLY_WINDOW_MS);
        self.used_at.insert(invitation.key, now);
        self.registrations = registrations;
        true
    }

    async fn status(&self) -> Result<Status, TunnelError> {
        let (states, now) = (self.device.peers().await?, self.now());
        let peers = self.paths.peers(now).map(|(peer, is_connected)| {
            let state = states.get(&peer.key).copied().unwrap_or_default();
            let handshake_age_ms = state.handshake_age.and_then(|age| age.as_millis().try_into().ok());
            let rivals = self
                .sources
                .get(&peer.key)
                .filter(|_| peer.role == Role::Node)
                .map(Sources::alternating)
                .unwrap_or_default();
            PeerStatus { address: peer.address, is_connected, endpoint: state.endpoint, handshake_age_ms, rivals }
        });
        Ok(Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            driver: self.device.driver(),
            key: self.key,
            address: self.config.interface.address,
            serial: self.config.serial,
            digest: self.config.digest(),
            hub: self.paths.hub(now),
            peers: peers.collect(),
        })
    }
}
