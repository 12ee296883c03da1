//! Connects to machines: through the jump host, at their public address, through a machine that has one, or at their private one.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_provider::{Dialer, Login, MachineState};
use muster_ssh::{Problem, Session, SshDialer, SshError, Target};
use muster_types::MachineId;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::listing::{CloudMachine, Listing};
use crate::logins::Logins;

pub(crate) const SSH_PORT: u16 = 22;
/// If a port has not answered by then, a firewall may drop its packets, and `ssh` is tried as well.
const DIRECT_FIRST: Duration = Duration::from_millis(500);
/// A failed log-in to a host is not repeated for each machine behind it.
const LOGIN_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct Routes {
    pub(crate) listing: Arc<Listing>,
    pub(crate) logins: Logins,
    jump: Option<String>,
    /// Hosts that connections are forwarded through.
    forwarders: Mutex<HashMap<Target, Arc<tokio::sync::Mutex<Forwarder>>>>,
    /// The position of the preferred one among the machines with a public address.
    gateway: Mutex<usize>,
}

#[derive(Default)]
enum Forwarder {
    #[default]
    Unused,
    Open(Session),
    Failed {
        at: Instant,
        error: SshError,
    },
}

/// How a machine is reached.
pub(crate) struct Route {
    pub(crate) address: IpAddr,
    /// The hosts in between, in the format of `ProxyJump`.
    pub(crate) through: Option<String>,
}

impl Routes {
    pub(crate) fn new(listing: Arc<Listing>, logins: Logins, jump: Option<String>) -> Self {
        Self { listing, logins, jump, forwarders: Mutex::default(), gateway: Mutex::default() }
    }

    pub(crate) fn jump(&self) -> Option<&str> {
        self.jump.as_deref()
    }

    /// `None` while the machine may still get the address that it is reached at.
    pub(crate) fn to(&self, machine: &CloudMachine) -> Option<Route> {
        let private = *machine.machine.addresses.first()?;
        if let (None, Some(address)) = (&self.jump, machine.public) {
            return Some(Route { address, through: None });
        }
        let through = self.jump.clone().or_else(|| self.gateway());
        let is_known = through.is_some() || machine.machine.state == MachineState::Running;
        is_known.then_some(Route { address: private, through })
    }

    fn gateway(&self) -> Option<String> {
        let mut machines = self.listing.with_public_address();
        machines.retain(|found| matches!(found.machine.state, MachineState::Running | MachineState::Creating));
        machines.sort_by_key(|found| found.machine.created_at);
        let chosen = machines.get(self.gateway.lock().checked_rem(machines.len())?)?;
        Some(self.logins.target(&chosen.machine.id, chosen.public?, None).host)
    }

    pub(crate) async fn log_in(&self, machine: &CloudMachine) -> Result<Session, SshError> {
        let id = &machine.machine.id;
        let route = self.to(machine).ok_or_else(|| SshError::new(id, Problem::Unreachable, "it has no address"))?;
        self.logins.connect(&self.logins.target(id, route.address, route.through.as_deref())).await
    }

    /// Connects without logging in to the machine itself.
    pub(crate) async fn open(&self, route: &Route, port: u16) -> io::Result<TcpStream> {
        let address = SocketAddr::new(route.address, port);
        if let Some(hosts) = &route.through {
            return self.forwarder(hosts).await.map_err(unreachable)?.connect(address).await;
        }
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Logs in to the last of these hosts, and keeps the connection.
    pub(crate) async fn forwarder(&self, hosts: &str) -> Result<SshDialer, SshError> {
        let (before, last) = hosts.rsplit_once(',').map_or((None, hosts), |(before, last)| (Some(before), last));
        let last = last.trim().parse::<Target>();
        let last = last.map_err(|error| SshError::new(hosts, Problem::Settings, error.to_string()))?;
        let target = Target { jump: before.map(str::to_owned), ..last };
        let slot = Arc::clone(self.forwarders.lock().entry(target.clone()).or_default());
        let mut slot = slot.lock().await;
        let copy = |error: &SshError| SshError::new(&error.host, error.problem, &error.detail);
        match &*slot {
            Forwarder::Open(session) if session.is_alive() => return Ok(SshDialer::new(session.clone())),
            Forwarder::Failed { at, error } if at.elapsed() < LOGIN_PAUSE => return Err(copy(error)),
            _ => {}
        }
        let session = self.logins.connect(&target).await;
        *slot = match &session {
            Ok(session) => Forwarder::Open(session.clone()),
            Err(error) => {
                *self.gateway.lock() += 1;
                Forwarder::Failed { at: Instant::now(), error: copy(error) }
            }
        };
        session.map(SshDialer::new)
    }

    async fn locate(&self, address: IpAddr) -> io::Result<(CloudMachine, Route)> {
        let find = || self.listing.at(address);
        if find().is_none() {
            self.listing.refresh().await.map_err(unreachable)?;
        }
        let located = find().and_then(|machine| self.to(&machine).map(|route| (machine, route)));
        located.ok_or_else(|| unreachable(format!("no running machine of this cluster has the address {address}")))
    }

    async fn connect_once(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let (_, route) = self.locate(address.ip()).await?;
        let mut direct = Box::pin(self.open(&route, address.port()));
        if route.through.is_some() {
            return direct.await;
        }
        if let Ok(result) = timeout(DIRECT_FIRST, &mut direct).await {
            return result;
        }
        let forwarded = async {
            // An outdated public address is silent, too.
            self.listing.refresh_if_old().await.ok();
            let (machine, route) = self.locate(address.ip()).await?;
            let itself = self.logins.target(&machine.machine.id, route.address, route.through.as_deref());
            self.open(&Route { address: address.ip(), through: Some(itself.host) }, address.port()).await
        };
        tokio::select! {
            // One connection is enough, and the other attempt has sent nothing.
            result = direct => result,
            result = forwarded => result,
        }
    }
}

fn unreachable(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::HostUnreachable, error)
}

#[async_trait]
impl Dialer for Routes {
    async fn look_up(&self, address: IpAddr) -> io::Result<()> {
        if self.listing.at(address).is_some() {
            return Ok(());
        }
        self.listing.refresh_if_old().await.map_err(unreachable)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let result = self.connect_once(address).await;
        if result.is_err() {
            // For the next attempt: another command may have started the machine, with a new public address.
            self.listing.refresh_if_old().await.ok();
        }
        result
    }

    async fn log_in_anew(&self, machine: &MachineId) -> io::Result<Login> {
        self.listing.refresh_if_old().await.map_err(unreachable)?;
        let route = self.listing.known(machine).and_then(|found| self.to(&found));
        let route = route.ok_or_else(|| unreachable(format!("{machine} has no address")))?;
        self.logins.log_in_anew(&self.logins.target(machine, route.address, route.through.as_deref())).await?;
        Ok(Login::Complete)
    }

    /// Security groups drop pings by default, so an answer of sshd counts instead.
    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        self.open(&self.locate(address).await?.1, SSH_PORT).await.map(drop)
    }
}
