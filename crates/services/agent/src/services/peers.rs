//! Carries messages about services between nodes: JSON with its length in front, on one TLS connection for each direction.
//! Messages that cannot be delivered at once are dropped.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use muster_failover::{Catalog, Event, Message, Publication};
use muster_pki::{Peer, certificate_serial, peer_identity};
use muster_stdx::{OnError, chain};
use muster_types::NodeName;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::sync::watch::error::RecvError;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::driver::{Context, RETRY_PAUSE};
use super::{MESSAGE_BYTES_MAX, Problem};
use crate::routes::revocable::{Revocable, own_certificate};

const QUEUE_MAX: usize = 64;
/// For handshakes with slow nodes, and for writes.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Connections in the handshake; if there are more, the oldest is closed.
const HANDSHAKES_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "most frames are messages")]
pub(super) enum Frame {
    /// The first frame: the sender's address in its own catalog. A replaced machine that starts again has the name of its
    /// successor, but another address.
    Hello(Option<SocketAddr>),
    Message(Message),
    Catalog(Arc<str>),
}

pub(super) struct Peers {
    context: Context,
    queues: BTreeMap<String, (SocketAddr, mpsc::Sender<Frame>)>,
}

/// The incoming connection of each node; a new one ends the old one.
type Connections = Arc<Mutex<BTreeMap<NodeName, DropGuard>>>;

fn address_of(catalog: &Catalog, node: &str) -> Option<SocketAddr> {
    catalog.nodes.get(node).map(|entry| SocketAddr::new(entry.address, catalog.port))
}

/// Refuses the certificates of earlier machines of a node. Messages of nodes that the catalog lacks are dropped by their name.
fn check_certificate(context: &Context, node: &NodeName, serial: Option<&String>) -> io::Result<()> {
    let known = context.known.borrow();
    let entry = known.catalog.nodes.get(node.as_str());
    let Some(serial) = serial.filter(|serial| entry.is_some_and(|it| it.revoked.contains(*serial))) else {
        return Ok(());
    };
    if context.services.refused.lock().insert(serial.clone()) {
        tracing::warn!(%node, serial, "refused the certificate of a replaced machine");
    }
    Err(io::Error::other("the certificate of the node is revoked"))
}

impl Peers {
    pub(super) fn start(context: &Context) -> Self {
        context.tasks.spawn("listen for nodes", OnError::Log, listen(context.clone()));
        Self { context: context.clone(), queues: BTreeMap::new() }
    }

    /// Closes connections to addresses that are no longer in the catalog.
    pub(super) fn keep(&mut self, catalog: &Catalog) {
        self.queues.retain(|node, (address, _)| address_of(catalog, node) == Some(*address));
    }

    pub(super) fn send(&mut self, catalog: &Catalog, to: &str, frame: Frame) {
        let (Some(address), Ok(node)) = (address_of(catalog, to), NodeName::new(to)) else { return };
        let (_, queue) = self.queues.entry(to.to_owned()).or_insert_with(|| {
            let (queue, frames) = mpsc::channel(QUEUE_MAX);
            let sending = Box::pin(send_all(self.context.clone(), node, address, frames));
            self.context.tasks.spawn("send to a node", OnError::Log, sending);
            (address, queue)
        });
        queue.try_send(frame).ok();
    }
}

async fn send_all(
    context: Context,
    node: NodeName,
    address: SocketAddr,
    mut frames: mpsc::Receiver<Frame>,
) -> Result<(), Infallible> {
    while let Some(first) = frames.recv().await {
        let identity = &context.services.node.identity;
        let trust = identity.watch_trust();
        let connecting = async { identity.peer_tls()?.connect(&node, address).await };
        let Ok(Ok(stream)) = timeout(WAIT_MAX, connecting).await else {
            while frames.try_recv().is_ok() {}
            continue;
        };
        let certificate = own_certificate(stream.get_ref().1.peer_certificates());
        let serial = certificate_serial(&certificate);
        let mut stream = Revocable::new(stream, certificate, trust);
        let own = address_of(&context.known.borrow().catalog, context.services.node.name.as_str());
        let (mut next, mut first) = (Some(Frame::Hello(own)), Some(first));
        while let Some(frame) = next {
            let write = async {
                check_certificate(&context, &node, serial.as_ref())?;
                let body = serde_json::to_vec(&frame)?;
                let length = u32::try_from(body.len()).map_err(io::Error::other)?;
                stream.write_all(&[&length.to_be_bytes(), &body[..]].concat()).await?;
                stream.flush().await
            };
            if !matches!(timeout(WAIT_MAX, write).await, Ok(Ok(()))) {
                break;
            }
            if let Some(first) = first.take() {
                next = Some(first);
                continue;
            }
            next = tokio::select! {
                // Both can be cancelled without loss. The other side never writes, so a read ends with the connection.
                frame = frames.recv() => frame,
                _ = stream.read_u8() => None,
            };
        }
    }
    Ok(())
}

/// Listens on the port of the current catalog, while there are services.
async fn listen(mut context: Context) -> Result<(), RecvError> {
    let (accepting, connections) = (context.clone(), Connections::default());
    loop {
        let catalog = Arc::clone(&context.known.wait_for(|known| known.is_needed).await?.catalog);
        let is_v6 = address_of(&catalog, context.services.node.name.as_str()).is_some_and(|own| own.is_ipv6());
        let everywhere = if is_v6 { IpAddr::from(Ipv6Addr::UNSPECIFIED) } else { Ipv4Addr::UNSPECIFIED.into() };
        let listener = match TcpListener::bind((everywhere, catalog.port)).await {
            Ok(listener) => listener,
            Err(error) => {
                context
                    .services
                    .report(Problem::Port, Some(format!("cannot listen on port {}: {error}", catalog.port)));
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        context.services.report(Problem::Port, None);
        tokio::select! {
            // Accepted connections have tasks of their own.
            () = accept_all(&accepting, &listener, &connections) => {}
            changed = context.known.wait_for(|known| known.catalog.port != catalog.port || !known.is_needed) => drop(changed?),
        }
    }
}

async fn accept_all(context: &Context, listener: &TcpListener, connections: &Connections) {
    let mut handshakes = std::collections::VecDeque::new();
    loop {
        let Ok((tcp, _)) = listener.accept().await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        let crowded = CancellationToken::new();
        handshakes.truncate(HANDSHAKES_MAX);
        handshakes.push_front(crowded.clone().drop_guard());
        let receiving = receive(context.clone(), tcp, crowded, Arc::clone(connections));
        context.tasks.spawn("receive from a node", OnError::Log, Box::pin(receiving));
    }
}

/// `crowded` ends the handshake.
async fn receive(
    context: Context,
    tcp: TcpStream,
    crowded: CancellationToken,
    connections: Connections,
) -> io::Result<()> {
    let identity = &context.services.node.identity;
    let (trust, tls) = (identity.watch_trust(), identity.peer_tls()?);
    let Some(stream) = crowded.run_until_cancelled(timeout(WAIT_MAX, tls.accept(tcp))).await else { return Ok(()) };
    let stream = stream??;
    let certificate = own_certificate(stream.get_ref().1.peer_certificates());
    let node = match peer_identity(&certificate) {
        Some(Peer::Node { cluster, name }) if cluster == context.services.node.cluster => name,
        _ => return Err(io::Error::other("the client is not a node of this cluster")),
    };
    let serial = certificate_serial(&certificate);
    let mut stream = Revocable::new(stream, certificate, trust);
    check_certificate(&context, &node, serial.as_ref())?;
    let Frame::Hello(stated) = timeout(WAIT_MAX, read(&mut stream)).await?? else {
        return Err(io::Error::other("the connection does not begin with the sender's address"));
    };
    let known = address_of(&context.known.borrow().catalog, node.as_str());
    if known.is_some_and(|known| Some(known.ip()) != stated.map(|stated| stated.ip())) {
        return Err(io::Error::other("the node has another machine by now"));
    }
    let replaced = CancellationToken::new();
    connections.lock().insert(node.clone(), replaced.clone().drop_guard());
    while let Some(frame) = replaced.run_until_cancelled(read(&mut stream)).await {
        check_certificate(&context, &node, serial.as_ref())?;
        match frame? {
            Frame::Hello(_) => {}
            Frame::Message(message) => context.send_event(Event::Message { from: node.to_string(), message }).await,
            Frame::Catalog(signed) => {
                if let Err(error) =
                    context.services.accept(Publication { catalog: signed.to_string(), secrets: None }).await
                {
                    tracing::warn!(from = %node, error = chain(&error), "cannot use a catalog");
                }
            }
        }
    }
    Ok(())
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let length = stream.read_u32().await? as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other("a message is too long"));
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(serde_json::from_slice(&body)?)
}
