//! Connects to agents: directly if possible, or else through `ssh` to the host or to its jump host.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_provider::Dialer;
use muster_ssh::{Client, Session, SshDialer, Target};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::record::Records;

/// The timeout of a direct connection, in case a firewall drops packets. Applies once per host.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct HostDialer {
    client: Client,
    records: Records,
    /// By the hosts' own addresses; cleared when hosts are added or removed.
    ways: Mutex<HashMap<IpAddr, Way>>,
}

/// How a host is reached.
#[derive(Clone)]
enum Way {
    /// At this name or address, which with NAT differs from the host's own.
    Direct(Arc<str>),
    /// Through this session: with the host itself, or with its jump host.
    Through(Session),
}

impl HostDialer {
    pub(crate) fn new(client: Client, records: Records) -> Self {
        Self { client, records, ways: Mutex::default() }
    }

    /// Must be called when hosts have changed.
    pub(crate) fn forget(&self) {
        self.ways.lock().clear();
    }

    fn remember(&self, address: IpAddr, way: Way) {
        self.ways.lock().insert(address, way);
    }

    fn known(&self, address: IpAddr) -> Option<Way> {
        let ways = self.ways.lock();
        ways.get(&address).filter(|way| !matches!(way, Way::Through(session) if !session.is_alive())).cloned()
    }

    fn target(&self, address: IpAddr) -> io::Result<Target> {
        let records = self.records.all()?;
        let found = records.into_iter().find(|record| record.address == Some(address));
        let unknown = || {
            io::Error::new(io::ErrorKind::HostUnreachable, format!("no host of this cluster has the address {address}"))
        };
        found.map(|record| record.target).ok_or_else(unknown)
    }

    /// Tries a direct connection first, and remembers what worked.
    async fn find_way(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let target = self.target(address.ip())?;
        let failed = |error: muster_ssh::SshError| io::Error::new(io::ErrorKind::HostUnreachable, error);
        let resolved = self.client.resolve(&target).await.map_err(failed)?;
        if resolved.is_direct() {
            let host: Arc<str> = resolved.host.into();
            if let Ok(stream) = direct(&host, address.port()).await {
                self.remember(address.ip(), Way::Direct(host));
                return Ok(stream);
            }
        }
        let session = self.client.connect(&target).await.map_err(failed)?;
        // Hosts behind the same jump host share its connection.
        let session = session.jump().cloned().unwrap_or(session);
        let stream = SshDialer::new(session.clone()).connect(address).await?;
        self.remember(address.ip(), Way::Through(session));
        Ok(stream)
    }
}

async fn direct(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = tokio::time::timeout(DIRECT_TIMEOUT, TcpStream::connect((host, port))).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[async_trait]
impl Dialer for HostDialer {
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        match self.known(address.ip()) {
            Some(Way::Direct(host)) => direct(&host, address.port()).await,
            Some(Way::Through(session)) => SshDialer::new(session).connect(address).await,
            None => self.find_way(address).await,
        }
    }

    /// Sends the ping from the jump host. Without one, a command on the host is the test.
    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        let target = self.target(address)?;
        let failed = |error: muster_ssh::SshError| io::Error::new(io::ErrorKind::HostUnreachable, error);
        let session = self.client.connect(&target).await.map_err(failed)?;
        match session.jump() {
            Some(jump) => SshDialer::new(jump.clone()).ping(address).await,
            None => session.run(":").await.map(drop).map_err(failed),
        }
    }
}
