//! Connects to the ports of the test's nodes from the switch of their network, which is not a member of the cluster.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use muster_app::error::Failure;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Trial;
use super::finding::{Code, Finding};

/// A filter drops packets, so only time shows that a port does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

impl Trial<'_> {
    /// Finds the TCP ports that answer, although they are declared neither as public nor as having a safe login.
    pub(super) async fn scan(&self) -> Result<Vec<Finding>, String> {
        // Hosts have programs of their own, and may be reached through a tunnel that ends on them.
        if self.spares.is_some() {
            return Ok(Vec::new());
        }
        let opened = self.context.open(Some(&self.cluster)).await.map_err(|failure: Failure| failure.message())?;
        let dialer = opened.providers.dialer();
        let snapshot = self.snapshot().await?;

        let mut targets = Vec::new();
        for node in self.nodes().await? {
            let desired = self.desired.iter().find(|desired| desired.group == node.group);
            let Some((desired, address)) = desired.zip(node.addresses.first()) else { continue };
            let access = &desired.recipes.port_access;
            // Docker can publish a port without a socket.
            let ports = &snapshot.tcp_ports(&node.name) | &access.unsafe_ports;
            for port in ports.difference(&access.for_everybody) {
                targets.push((node.name.clone(), SocketAddr::new(*address, *port)));
            }
        }

        let results = join_all(targets.iter().map(|(_, address)| is_exposed(dialer.connect(*address)))).await;
        let answering = targets.iter().zip(results).filter(|(_, is_exposed)| *is_exposed);
        let message = "it answers a machine outside the cluster; list it under `without_login` or `without_tls`, \
                       or under `ports` if it is public or has a safe login";
        let finding = |node, port: u16| Finding::new(Code::PortExposed, message).on(node).about(&format!("tcp/{port}"));
        Ok(answering.map(|((node, address), _)| finding(node, address.port())).collect())
    }
}

/// An sshd shows by its greeting that it has a safe login, so it needs no declaration.
async fn is_exposed(connecting: impl Future<Output = io::Result<TcpStream>>) -> bool {
    let Ok(Ok(mut stream)) = timeout(CONNECT_TIMEOUT, connecting).await else { return false };
    let mut greeting = [0; 4];
    timeout(GREETING_TIMEOUT, stream.read_exact(&mut greeting)).await.ok();
    greeting != *b"SSH-"
}
