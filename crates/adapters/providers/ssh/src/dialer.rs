//! Connects to agents: directly if possible, or else through `ssh` to the host or to its jump host.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::AGENT_PORT;
use muster_provider::{Dialer, Login};
use muster_ssh::{Client, Resolved, Session, SshDialer, SshError, Target};
use muster_types::{ClientToken, MachineId};
use parking_lot::Mutex;
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::timeout;

use crate::absence::Absences;
use crate::claim::Claim;
use crate::record::{Record, Records, Route};

/// The timeout of a connection by a way that is not known to work, in case a firewall drops packets.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct HostDialer {
    client: Client,
    records: Records,
    /// On a controller: confirms that the sender of the command still reaches the controller's own host.
    witness: Option<String>,
    pub(crate) absences: Arc<Absences>,
    /// By their addresses, which are ambiguous if a VPN connects several sites.
    hosts: Mutex<HashMap<IpAddr, Record>>,
    ways: Mutex<HashMap<ClientToken, HostRoute>>,
    /// Keeps the sessions open that carry connections to other ports than the agent's.
    tunnels: Mutex<HashMap<ClientToken, Session>>,
    /// Reading the settings of `ssh` takes a process.
    settings: Mutex<HashMap<Target, Resolved>>,
}

/// How a host is reached.
#[derive(Clone)]
enum HostRoute {
    /// At this address, which with NAT differs from the host's own.
    Direct(IpAddr),
    /// Through this session: with the host itself, or with its jump host; and from there at this address.
    Through(Session, IpAddr),
}

impl HostRoute {
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        match self {
            Self::Direct(ip) => direct((*ip, address.port())).await,
            Self::Through(session, ip) => SshDialer::new(session.clone()).connect((*ip, address.port()).into()).await,
        }
    }
}

fn is_this_host(record: &Record) -> bool {
    let claim = fs_err::read("/var/lib/muster-host/claim.json").ok();
    claim.and_then(|text| serde_json::from_slice::<Claim>(&text).ok()).is_some_and(|claim| claim.is_of(record))
}

impl HostDialer {
    pub(crate) fn new(client: Client, records: Records, witness: Option<String>) -> Self {
        Self {
            client,
            records,
            witness,
            absences: Arc::default(),
            hosts: Mutex::default(),
            ways: Mutex::default(),
            tunnels: Mutex::default(),
            settings: Mutex::default(),
        }
    }

    /// Must be called when a host has left or changed.
    pub(crate) fn forget(&self, record: &Record) {
        self.hosts.lock().retain(|_, known| known.token != record.token);
        self.ways.lock().remove(&record.token);
        self.tunnels.lock().remove(&record.token);
        self.settings.lock().remove(&record.target);
    }

    /// Another record may still have this address, which its host has lost.
    pub(crate) fn remember(&self, record: &Record) {
        self.hosts.lock().extend(record.address.map(|address| (address, record.clone())));
    }

    /// Whether the agent accepts connections by the recorded route. Needs no log-in to the host.
    pub(crate) async fn reaches_agent(&self, record: &Record) -> bool {
        let (Some(route), Some(ip)) = (&record.route, record.address) else { return false };
        self.absences.check(&self.client, &record.target).await.is_ok()
            && self.follow(record, route, SocketAddr::new(ip, AGENT_PORT)).await.is_ok()
    }

    /// Whether the agent accepts connections by any way.
    pub(crate) async fn finds_agent(&self, record: &Record) -> bool {
        let Some(ip) = record.address else { return false };
        self.connect_host(record, SocketAddr::new(ip, AGENT_PORT)).await.is_ok()
    }

    /// Connects to the agent by the best way. `None`: only through the host's own `sshd`.
    pub(crate) async fn find_route(
        &self,
        session: &Session,
        host: &ClientToken,
        ip: IpAddr,
    ) -> io::Result<Option<Route>> {
        self.discover_route(session, host, SocketAddr::new(ip, AGENT_PORT)).await?;
        Ok(match self.known(host) {
            Some(HostRoute::Direct(ip)) => Some(Route::Direct(ip)),
            Some(HostRoute::Through(jump, _)) if !jump.is_same(session) => Some(Route::Jump(jump.target().clone())),
            _ => None,
        })
    }

    fn known(&self, host: &ClientToken) -> Option<HostRoute> {
        let ways = self.ways.lock();
        ways.get(host).filter(|way| !matches!(way, HostRoute::Through(session, _) if !session.is_alive())).cloned()
    }

    fn record(&self, address: IpAddr) -> io::Result<Record> {
        let mut hosts = self.hosts.lock();
        if !hosts.contains_key(&address) {
            *hosts = self.records.all()?.into_iter().filter_map(|record| Some((record.address?, record))).collect();
        }
        hosts.get(&address).cloned().ok_or_else(|| {
            io::Error::new(io::ErrorKind::HostUnreachable, format!("no host of this cluster has the address {address}"))
        })
    }

    fn record_of(&self, machine: &MachineId) -> io::Result<Record> {
        let unknown =
            || io::Error::new(io::ErrorKind::HostUnreachable, format!("{machine} is no host of this cluster"));
        self.records.read(machine)?.ok_or_else(unknown)
    }

    async fn resolve(&self, target: &Target) -> io::Result<Resolved> {
        let known = self.settings.lock().get(target).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let resolved = self.client.resolve(target).await.map_err(unreachable)?;
        self.settings.lock().insert(target.clone(), resolved.clone());
        Ok(resolved)
    }

    async fn follow(&self, record: &Record, route: &Route, address: SocketAddr) -> io::Result<TcpStream> {
        let way = match route {
            Route::Direct(ip) => HostRoute::Direct(*ip),
            Route::Jump(jump) => HostRoute::Through(
                self.client.connect_jump(jump).await.map_err(unreachable)?,
                record.login_address.unwrap_or(address.ip()),
            ),
        };
        timeout(TRIAL_TIMEOUT, self.try_route(&record.token, way, address)).await?
    }

    /// Remembers the way if it works.
    async fn try_route(&self, host: &ClientToken, way: HostRoute, address: SocketAddr) -> io::Result<TcpStream> {
        let stream = way.connect(address).await?;
        self.ways.lock().insert(host.clone(), way);
        Ok(stream)
    }

    async fn discover_route(
        &self,
        session: &Session,
        host: &ClientToken,
        address: SocketAddr,
    ) -> io::Result<TcpStream> {
        // The last resort is tried first: otherwise it would be chosen for an agent that starts between two attempts.
        let tunnel = self.try_route(host, HostRoute::Through(session.clone(), address.ip()), address).await;
        let better = async {
            if let Some(jump) = session.jump() {
                // Hosts behind the same jump host share its connection.
                return self
                    .try_route(
                        host,
                        HostRoute::Through(jump.clone(), session.address().unwrap_or(address.ip())),
                        address,
                    )
                    .await;
            }
            let stream = direct((session.resolved().host.as_str(), address.port())).await?;
            self.ways.lock().insert(host.clone(), HostRoute::Direct(stream.peer_addr()?.ip()));
            Ok(stream)
        };
        // If only the port of `sshd` is forwarded to the host, other ports of that address belong to another machine.
        if session.resolved().has_proxy_command || (session.jump().is_none() && is_port_forwarded(session).await) {
            return tunnel;
        }
        timeout(TRIAL_TIMEOUT, better).await.map_err(io::Error::from).and_then(|stream| stream).or(tunnel)
    }

    async fn connect_host(&self, record: &Record, address: SocketAddr) -> io::Result<TcpStream> {
        self.absences.check(&self.client, &record.target).await.map_err(unreachable)?;
        if address.port() != AGENT_PORT && record.login_address.is_some_and(|login| login != address.ip()) {
            // Other programs may listen only on the cluster's address, to which this machine needs no route.
            let session = self.client.connect(&record.target).await.map_err(unreachable)?;
            self.tunnels.lock().insert(record.token.clone(), session.clone());
            return SshDialer::new(session).connect(address).await;
        }
        if let Some(way) = self.known(&record.token) {
            let is_last_resort = matches!(&way, HostRoute::Through(session, _) if *session.target() == record.target);
            if is_last_resort || address.port() != AGENT_PORT {
                return way.connect(address).await;
            }
            return Box::pin(self.connect_with_fallback(record, &way, address)).await;
        }
        if let Some(route) = &record.route
            && let Ok(stream) = self.follow(record, route, address).await
        {
            return Ok(stream);
        }
        self.connect_by_login(record, address).await
    }

    /// A change may have closed the agent's port for all but the host itself. The error is that of the known way.
    async fn connect_with_fallback(
        &self,
        record: &Record,
        way: &HostRoute,
        address: SocketAddr,
    ) -> io::Result<TcpStream> {
        let mut known = std::pin::pin!(way.connect(address));
        match timeout(TRIAL_TIMEOUT, &mut known).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => self.connect_by_login(record, address).await.or(Err(error)),
            // It may only be slow. The way that loses is dropped with its connection.
            Err(_) => tokio::select! {
                result = &mut known => result,
                Ok(stream) = self.connect_by_login(record, address) => Ok(stream),
            },
        }
    }

    async fn connect_by_login(&self, record: &Record, address: SocketAddr) -> io::Result<TcpStream> {
        let session = self.client.connect(&record.target).await.map_err(unreachable)?;
        self.discover_route(&session, &record.token, address).await
    }
}

/// Whether the host is reached at an unusual port of an address that is not its own.
async fn is_port_forwarded(session: &Session) -> bool {
    let Resolved { host, port, .. } = session.resolved();
    let is_own = |found: SocketAddr| Some(found.ip()) == session.address();
    *port != 22 && !lookup_host((host.as_str(), *port)).await.is_ok_and(|mut all| all.any(is_own))
}

async fn direct(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn unreachable(error: SshError) -> io::Error {
    io::Error::new(io::ErrorKind::HostUnreachable, error)
}

#[async_trait]
impl Dialer for HostDialer {
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        self.connect_host(&self.record(address.ip())?, address).await
    }

    async fn connect_to(&self, machine: &MachineId, address: SocketAddr) -> io::Result<TcpStream> {
        self.connect_host(&self.record_of(machine)?, address).await
    }

    async fn log_in_anew(&self, machine: &MachineId) -> io::Result<Login> {
        let record = self.record_of(machine)?;
        let resolved = self.resolve(&record.target).await?;
        let login = self.client.become_root_anew(&record.target, &resolved).await.map_err(|error| {
            if error.problem.is_temporary() {
                unreachable(error)
            } else {
                io::Error::new(io::ErrorKind::PermissionDenied, error)
            }
        })?;
        if let Some(witness) = self.witness.as_ref().filter(|_| is_this_host(&record)) {
            muster_ssh::witness::ask(witness).await?;
        }
        Ok(login)
    }

    async fn sudo_account(&self, machine: &MachineId) -> io::Result<Option<String>> {
        let resolved = self.resolve(&self.record_of(machine)?.target).await?;
        Ok((!resolved.is_root()).then_some(resolved.user))
    }

    /// A command on the host is the test, because ICMP does not pass jump hosts.
    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        let target = self.record(address)?.target;
        let session = self.client.connect(&target).await.map_err(unreachable)?;
        session.run(":").await.map(drop).map_err(unreachable)
    }
}
