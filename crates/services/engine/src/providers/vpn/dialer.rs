//! Connects to addresses in the VPN, in which the owner is not.
//!
//! An agent is reached by its provider, so that a broken VPN locks nobody out, or else through the agent of a hub. Other ports
//! are reached through the node's own agent.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::select_ok;
use muster_api::AGENT_PORT;
use muster_provider::Dialer;
use muster_stdx::{OnError, Supervisor, chain};
use muster_transport::{AgentClients, AgentEndpoint};
use muster_types::NodeName;
use parking_lot::Mutex;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::state::Route;
use super::{Network, Vpn};
use crate::{Providers, TransportLinks};

/// After this time, the hubs are tried as well.
const PROVIDER_FIRST: Duration = Duration::from_millis(500);
const BUFFER_BYTES: usize = 64 << 10;

pub(crate) struct VpnDialer {
    vpn: Vpn,
    providers: Providers,
    /// For all other addresses.
    plain: Arc<dyn Dialer>,
    /// That of `clients`, which would otherwise need themselves, does not use the hubs.
    uses_hubs: bool,
    clients: OnceLock<AgentClients>,
    hub_clients: OnceLock<AgentClients>,
    /// Addresses that were last reached through a hub.
    relayed: Mutex<BTreeSet<IpAddr>>,
    supervisor: Supervisor,
}

fn unreachable(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::HostUnreachable, error)
}

impl VpnDialer {
    pub(crate) fn new(vpn: Vpn, providers: Providers, plain: Arc<dyn Dialer>) -> Self {
        let (clients, hub_clients, relayed, supervisor) = Default::default();
        Self { vpn, providers, plain, uses_hubs: true, clients, hub_clients, relayed, supervisor }
    }

    fn route(&self, address: IpAddr) -> Option<Route> {
        self.vpn.route(self.vpn.known().as_deref(), address)
    }

    /// Clients with a dialer of their own, so that nothing refers to itself.
    fn clients(&self, uses_hubs: bool) -> io::Result<&AgentClients> {
        let slot = if uses_hubs { &self.clients } else { &self.hub_clients };
        if let Some(clients) = slot.get() {
            return Ok(clients);
        }
        let authority = self.vpn.authority().map_err(io::Error::other)?;
        let authority = authority.ok_or_else(|| io::Error::other("the keys of the cluster are missing"))?;
        let dialer = Self { uses_hubs, ..Self::new(self.vpn.clone(), self.providers.clone(), Arc::clone(&self.plain)) };
        let links = TransportLinks::new(Arc::new(authority), Arc::new(dialer), None).map_err(io::Error::other)?;
        Ok(slot.get_or_init(|| links.clients().clone()))
    }

    async fn relay(
        &self,
        clients: &AgentClients,
        (node, at): (&NodeName, IpAddr),
        to: SocketAddr,
    ) -> io::Result<TcpStream> {
        let client = clients.node(AgentEndpoint { node: node.clone(), address: (at, AGENT_PORT).into() });
        let mut remote = Box::pin(client.relay(to)).await.map_err(|error| unreachable(chain(&error)))?;
        let (near, mut far) = UnixStream::pair()?;
        self.supervisor.spawn("a connection in the VPN", OnError::Log, async move {
            tokio::io::copy_bidirectional_with_sizes(&mut far, &mut remote, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
        });
        // Reading, writing and closing are the same for all stream sockets.
        TcpStream::from_std(OwnedFd::from(near.into_std()?).into())
    }

    async fn through_hubs(&self, network: &Network, to: SocketAddr) -> io::Result<TcpStream> {
        let clients = self.clients(false)?;
        let hubs = network.hubs().filter(|(_, hub)| to.ip() != hub.address);
        let attempts: Vec<_> =
            hubs.map(|(node, hub)| Box::pin(self.relay(clients, (node, hub.address.into()), to))).collect();
        if attempts.is_empty() {
            return Err(unreachable("no hub is set up"));
        }
        Ok(select_ok(attempts).await?.0)
    }

    async fn by_provider(&self, route: &Route) -> io::Result<TcpStream> {
        let provider = self.providers.of(&route.machine);
        let address = SocketAddr::new(route.address, AGENT_PORT);
        provider.own_dialer().connect_to(&provider.own_id(&route.machine), address).await
    }

    /// The error is that of the provider.
    async fn by_any_way(&self, network: &Network, route: &Route, to: SocketAddr) -> io::Result<TcpStream> {
        let mut direct = Box::pin(self.by_provider(route));
        let head_start = if self.relayed.lock().remove(&to.ip()) { Duration::ZERO } else { PROVIDER_FIRST };
        let mut relayed = Box::pin(async {
            let stream = self.through_hubs(network, to).await?;
            self.relayed.lock().insert(to.ip());
            Ok::<_, io::Error>(stream)
        });
        let error = match timeout(head_start, &mut direct).await {
            Ok(result @ Ok(_)) => return result,
            Ok(Err(error)) => error,
            Err(_) => tokio::select! {
                // One connection is enough, and the other attempt has sent nothing to the node.
                result = &mut direct => match result {
                    Ok(stream) => return Ok(stream),
                    Err(error) => error,
                },
                Ok(stream) = &mut relayed => return Ok(stream),
            },
        };
        // The attempt through the hubs may have ended already.
        drop(relayed);
        let stream = timeout(PROVIDER_FIRST * 4, self.through_hubs(network, to)).await;
        stream.ok().and_then(Result::ok).ok_or(error).inspect(|_| _ = self.relayed.lock().insert(to.ip()))
    }
}

#[async_trait]
impl Dialer for VpnDialer {
    async fn look_up(&self, address: IpAddr) -> io::Result<()> {
        match self.route(address) {
            Some(route) => self.providers.of(&route.machine).own_dialer().look_up(route.address).await,
            None => self.plain.look_up(address).await,
        }
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let network = self.vpn.read()?;
        let route = self.vpn.route(network.as_deref(), to.ip());
        let member = network.as_deref().and_then(|network| Some((network, network.node_at(to.ip())?)));
        let node = route.as_ref().map(|route| &route.node).or(member.map(|(_, (node, _))| node));
        let Some(node) = node else { return self.plain.connect(to).await };
        if to.port() != AGENT_PORT {
            return self.relay(self.clients(true)?, (node, to.ip()), to).await;
        }
        match (member, &route) {
            (Some((network, (_, member))), _) if member.is_invited => self.through_hubs(network, to).await,
            (Some((network, (_, member))), Some(route))
                if self.uses_hubs && member.tunnel.as_ref().is_some_and(|tunnel| tunnel.machine == route.machine) =>
            {
                self.by_any_way(network, route, to).await
            }
            (_, Some(route)) => self.by_provider(route).await,
            (_, None) => {
                // It has no tunnel yet, and this process has not seen its machine.
                self.providers.list(&muster_provider::Tags::new()).await.map_err(unreachable)?;
                self.by_provider(&self.route(to.ip()).ok_or_else(|| unreachable(format!("{node} has no machine")))?)
                    .await
            }
        }
    }

    fn connect_overhead(&self, address: IpAddr) -> Duration {
        match self.route(address) {
            Some(route) => self.providers.of(&route.machine).own_dialer().connect_overhead(route.address),
            None => self.plain.connect_overhead(address),
        }
    }

    /// ICMP is not relayed, so an answer of the agent counts instead.
    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        match self.route(address) {
            Some(_) => self.connect((address, AGENT_PORT).into()).await.map(drop),
            None => self.plain.ping(address).await,
        }
    }

    async fn connects_max(&self) -> Option<usize> {
        self.plain.connects_max().await
    }
}
