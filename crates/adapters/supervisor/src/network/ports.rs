//! Forwards ports of the machine to nodes. The provider opens them in the machine's network namespace; the supervisor,
//! which is in the cluster's, accepts connections and forwards them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener as Socket};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use muster_provider::{MachineState, ProviderError, Publication};
use muster_stdx::OnError;
use muster_sys::peer::SocketOwners;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};

use crate::protocol::{Kind, Reply};
use crate::supervisor::NodeSupervisor;

/// Concurrent connections per port; further ones wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 1024;
/// How long to wait for a node before trying the next one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The published ports, by number.
#[derive(Default)]
pub(crate) struct Ports(Mutex<BTreeMap<u16, Arc<Port>>>);

struct Port {
    /// The provider that has published it.
    kind: Kind,
    publication: Mutex<Publication>,
    /// Finds owners of connections in the machine's network; a port for all users may lack it.
    owners: Option<Arc<SocketOwners>>,
    /// Selects the next node, round-robin.
    turn: AtomicUsize,
    closed: Notify,
}

/// Opens a port on the machine's loopback interface.
pub(crate) fn listen(port: u16) -> Result<Socket, ProviderError> {
    Socket::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
        let hint = match error.kind() {
            io::ErrorKind::AddrInUse => format!(
                "choose another one under `publish`, as in `{}:…`, or find its user: ss -ltnp sport = :{port}",
                port.saturating_add(1)
            ),
            io::ErrorKind::PermissionDenied => "only root can use ports below 1024: choose another one".to_owned(),
            _ => String::new(),
        };
        let message = format!("cannot open port {port} of this machine");
        ProviderError::permanent("publish ports", message).hint(hint).source(error)
    })
}

/// The socket by which the supervisor finds the owners of programs that connect to these ports.
pub(crate) fn owners(port: &Socket) -> Result<OwnedFd, ProviderError> {
    let owners = port.local_addr().and_then(SocketOwners::of).and_then(|owners| owners.try_clone());
    owners.map_err(|error| {
        let message =
            "the kernel does not report the owners of connections, so access to ports cannot be restricted to you";
        ProviderError::permanent("publish ports", message)
            .hint("load the missing module: `sudo modprobe tcp_diag`")
            .source(error)
    })
}

impl Port {
    /// Allows root and the owner of the cluster, or every account if the file says so. Rejects callers that already hung up.
    fn admits(&self, connection: &TcpStream) -> bool {
        if self.publication.lock().anyone {
            return true;
        }
        let Some(owners) = &self.owners else { return false };
        let is_trusted = || owners.is_trusted(connection.local_addr()?, connection.peer_addr()?);
        is_trusted().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot determine the owner of a connection; closing it");
            false
        })
    }
}

impl NodeSupervisor {
    pub(crate) fn published(&self, kind: Kind) -> Reply {
        Reply::Ports(
            self.ports.0.lock().iter().filter(|(_, port)| port.kind == kind).map(|(number, _)| *number).collect(),
        )
    }

    /// Publishes exactly these ports. Existing connections continue. The last file is used to find the owners of
    /// connecting programs.
    pub(crate) fn publish(
        self: &Arc<Self>,
        kind: Kind,
        wanted: Vec<Publication>,
        mut files: Vec<OwnedFd>,
    ) -> io::Result<Reply> {
        let mut ports = self.ports.0.lock();
        ports.retain(|number, port| {
            let stays = port.kind != kind || wanted.iter().any(|wanted| wanted.port == *number);
            if !stays {
                port.closed.notify_one();
            }
            stays
        });
        let new = wanted.iter().filter(|wanted| !ports.contains_key(&wanted.port)).count();
        let owners = if files.len() > new { files.pop() } else { None };
        let owners = owners.map(|socket| Arc::new(SocketOwners::from(socket)));
        let mut sockets = files.into_iter();
        for publication in wanted {
            if let Some(port) = ports.get(&publication.port) {
                *port.publication.lock() = publication;
                continue;
            }
            let socket =
                Socket::from(sockets.next().ok_or_else(|| io::Error::other("the socket of a port is missing"))?);
            socket.set_nonblocking(true)?;
            let listener = TcpListener::from_std(socket)?;
            let number = publication.port;
            let port = Arc::new(Port {
                kind,
                publication: Mutex::new(publication),
                owners: owners.clone(),
                turn: AtomicUsize::new(0),
                closed: Notify::new(),
            });
            ports.insert(number, Arc::clone(&port));
            let supervisor = Arc::clone(self);
            self.tasks.spawn("port", OnError::Log, async move { supervisor.accept(listener, port).await });
        }
        Ok(Reply::Done)
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, port: Arc<Port>) -> io::Result<()> {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let slot = Arc::clone(&slots).acquire_owned().await.map_err(io::Error::other)?;
            let mut connection = tokio::select! {
                // Cancelling accept loses nothing: the connection stays in the backlog.
                accepted = listener.accept() => accepted?.0,
                // The port is no longer published.
                () = port.closed.notified() => return Ok(()),
            };
            if !port.admits(&connection) {
                continue;
            }
            let (supervisor, port) = (Arc::clone(&self), Arc::clone(&port));
            self.tasks.spawn("call", OnError::Log, async move {
                let _slot = slot;
                if let Some(mut node) = supervisor.connect(&port).await {
                    // Either side may close the connection at any time.
                    tokio::io::copy_bidirectional(&mut connection, &mut node).await.ok();
                }
                Ok::<(), io::Error>(())
            });
        }
    }

    /// Connects to the next node that answers; `None` if none does, and the caller's connection is closed.
    async fn connect(&self, port: &Port) -> Option<TcpStream> {
        let publication = port.publication.lock().clone();
        let addresses: Vec<SocketAddr> = self
            .machines()
            .values()
            .filter(|machine| machine.state() == MachineState::Running)
            .filter(|machine| publication.tags.iter().all(|(key, value)| machine.record.tags.get(key) == Some(value)))
            .map(|machine| SocketAddr::new(IpAddr::V4(machine.record.address), publication.target))
            .collect();
        let turn = port.turn.fetch_add(1, Ordering::Relaxed);
        for index in 0..addresses.len() {
            let address = addresses[turn.wrapping_add(index) % addresses.len()];
            if let Ok(Ok(stream)) = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                return Some(stream);
            }
        }
        None
    }
}
