//! Connects a node to the package servers that a plan has named, and to no others. See [`muster_api::package_route`].

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_api::package_route::{CONNECTED, LINE_BYTES_MAX};
use muster_cloudinit::Step;
use muster_cloudinit::kinds::software::servers::{self, Server};
use muster_http_api::Duplex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::agents::link::AgentLink;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// For each node. apt has one connection for each server, and dnf a few more.
const CONNECTIONS_MAX: usize = 32;
/// EC2's metadata service, which has no link-local address in IPv6.
const METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

type Offer = BufReader<Box<dyn Duplex>>;

/// The servers that one node may reach.
pub(crate) struct PackageRoute {
    servers: BTreeSet<Server>,
    /// Those that the cluster file names.
    declared: BTreeSet<Server>,
}

/// Why this machine does not connect to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unserved {
    Unknown,
    /// A node must not reach what listens only on this machine or its link.
    Local,
}

impl PackageRoute {
    pub(crate) fn new(servers: BTreeSet<Server>, steps: &[Step]) -> Self {
        let declared = if servers.is_empty() { BTreeSet::new() } else { servers::of_document(steps) };
        Self { servers, declared }
    }

    /// Each connection resolves the name again, and uses only the addresses that it has checked.
    pub(crate) async fn addresses(&self, server: &Server) -> Result<Vec<SocketAddr>, Unserved> {
        if !self.servers.contains(server) {
            return Err(Unserved::Unknown);
        }
        let resolved = timeout(RESOLVE_TIMEOUT, muster_http_api::resolve(&server.host, server.port)).await;
        let addresses = resolved.ok().and_then(Result::ok).ok_or(Unserved::Unknown)?;
        if !self.declared.contains(server) && addresses.iter().any(|address| is_local(address.ip())) {
            return Err(Unserved::Local);
        }
        Ok(addresses)
    }

    /// The route is open from before this work begins until it ends.
    pub(crate) async fn open_during<T>(&self, link: &dyn AgentLink, work: impl Future<Output = T>) -> T {
        if self.servers.is_empty() {
            return work.await;
        }
        // The work reports an agent that does not answer.
        let first = link.offer_package_route().await.ok().map(BufReader::new);
        let requests = stream::unfold(first, async |offer| Some(next_request(link, offer).await));
        let serve = requests.for_each_concurrent(CONNECTIONS_MAX, async |(offer, server)| {
            // The node's program reports a connection that fails.
            self.connect(offer, &server).await.ok();
        });
        let mut work = std::pin::pin!(work);
        tokio::select! {
            result = &mut work => result,
            () = Box::pin(serve) => work.await,
        }
    }

    async fn connect(&self, mut offer: Offer, server: &Server) -> io::Result<()> {
        let addresses = self.addresses(server).await.map_err(|_| io::ErrorKind::PermissionDenied)?;
        let mut stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(&addresses[..])).await??;
        offer.write_all(CONNECTED.as_bytes()).await?;
        offer.flush().await?;
        tokio::io::copy_bidirectional(&mut offer, &mut stream).await.map(drop)
    }
}

/// Makes the next offer before the request is answered, so that the node's next program finds the route open.
async fn next_request(link: &dyn AgentLink, mut offer: Option<Offer>) -> ((Offer, Server), Option<Offer>) {
    loop {
        let mut line = String::new();
        match &mut offer {
            Some(offer) => drop(offer.take(LINE_BYTES_MAX).read_line(&mut line).await),
            None => tokio::time::sleep(RETRY_PAUSE).await,
        }
        let next = link.offer_package_route().await.ok().map(BufReader::new);
        match offer.zip(line.strip_suffix('\n').and_then(Server::parse)) {
            Some(request) => return (request, next),
            None => offer = next,
        }
    }
}

fn is_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_loopback() || address.is_link_local() || address.octets()[0] == 0,
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unicast_link_local() || address.is_unspecified() || address == METADATA
        }
    }
}

#[cfg(test)]
mod tests {
    use muster_cloudinit::Document;

    use super::*;

    /// Nothing is connected to, and only `localhost` is resolved.
    #[tokio::test]
    async fn local_servers_are_refused_unless_the_file_names_them() {
        let local =
            ["localhost:80", "127.0.0.2:80", "0.0.0.0:80", "169.254.1.1:80", "[::ffff:127.0.0.1]:80", "[fe80::1]:80"];
        let parse = |text: &str| Server::parse(text).unwrap();
        let servers = local.into_iter().chain(["localhost:81", "192.0.2.1:80"]).map(parse).collect();
        let document = "write_files: [{ path: /etc/apt/sources.list, content: 'deb http://localhost:81 ./' }]";
        let route = PackageRoute::new(servers, &Document::parse(document).unwrap().steps);

        for server in local {
            assert_eq!(route.addresses(&parse(server)).await, Err(Unserved::Local), "{server}");
        }
        assert!(route.addresses(&parse("localhost:81")).await.is_ok());
        assert!(route.addresses(&parse("192.0.2.1:80")).await.is_ok());
        assert_eq!(route.addresses(&parse("192.0.2.1:81")).await, Err(Unserved::Unknown));
    }
}
