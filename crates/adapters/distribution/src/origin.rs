//! The part of a copy that has the files: it arranges the nodes in a chain, and sends chunks to those that ask.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use muster_storage::Excludes;
use parking_lot::Mutex;

use crate::chunks::{self, Chunk, Holder, with_offsets};
use crate::message::{
    CONTROL, DATA, Destination, FromReceiver, Outcome, ToReceiver, read_frame, write_frame, write_message,
};
use crate::peers::Identity;
use crate::{Source, Sources, manifest};

/// If the predecessor of a node fails, it asks the ones before that.
const PEERS_MAX: usize = 3;
/// Receivers report every second.
const SILENCE_MAX: Duration = Duration::from_mins(1);
/// Each change of a source file during the copy begins a new round.
const ROUNDS_MAX: u32 = 10;

/// Connects the origin with a receiver on each node. The receivers end when it is dropped.
pub trait Link {
    /// Sends to the standard input of a receiver.
    fn send(&mut self, node: usize, bytes: &[u8]) -> io::Result<()>;

    /// `None` if nothing has happened for about a second.
    fn next(&mut self) -> io::Result<Option<(usize, LinkEvent)>>;
}

pub enum LinkEvent {
    /// Standard output of the receiver.
    Output(Vec<u8>),
    /// The receiver has ended or did not start, for this reason.
    Ended(String),
}

pub struct NodeResult {
    pub outcome: Result<Outcome, String>,
    pub took: Duration,
}

/// The progress of a copy.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Of all files; `None` while they are being read.
    pub bytes: Option<u64>,
    /// For each node, the bytes that it has, and whether it has finished.
    pub nodes: Vec<(u64, bool)>,
}

pub struct Origin<'a> {
    pub sources: &'a [Source],
    pub destination: &'a Destination,
    /// The address of each node in the cluster's network.
    pub addresses: &'a [Option<IpAddr>],
    pub status: &'a Mutex<Status>,
}

struct Node {
    unread: Vec<u8>,
    heard_at: Instant,
    result: Option<NodeResult>,
}

struct Round<'a> {
    origin: &'a Origin<'a>,
    sources: &'a Sources,
    link: &'a mut dyn Link,
    nodes: Vec<Node>,
    /// The receivers that serve others, in the order in which they became ready.
    chain: Vec<(usize, SocketAddr)>,
    begun: Instant,
    /// A file that no longer has the content that was listed.
    changed: Option<PathBuf>,
}

impl Origin<'_> {
    /// `connect` starts the receivers. Returns what was copied, and the result of each node.
    pub fn run(
        &self,
        mut connect: impl FnMut() -> io::Result<Box<dyn Link>>,
    ) -> io::Result<(Sources, Vec<NodeResult>)> {
        let excludes = Excludes::new(&self.destination.options.excludes).map_err(io::Error::other)?;
        let (mut changes, begun) = (HashMap::new(), Instant::now());
        for _ in 0..ROUNDS_MAX {
            let sources = Sources::scan(self.sources, &excludes, &mut changes)?;
            *self.status.lock() =
                Status { bytes: Some(sources.bytes()), nodes: vec![(0, false); self.addresses.len()] };
            let mut link = connect()?;
            let nodes =
                self.addresses.iter().map(|_| Node { unread: Vec::new(), heard_at: Instant::now(), result: None });
            let (nodes, chain) = (nodes.collect(), Vec::new());
            let mut round =
                Round { origin: self, sources: &sources, link: &mut *link, nodes, chain, begun, changed: None };
            round.run()?;
            let Round { nodes, changed, .. } = round;
            match changed {
                Some(path) => *changes.entry(path).or_default() += 1,
                None => return Ok((sources, nodes.into_iter().filter_map(|node| node.result).collect())),
            }
        }
        Err(io::Error::other("the files keep changing while they are copied"))
    }
}

impl Round<'_> {
    fn run(&mut self) -> io::Result<()> {
        let encoded = manifest::encode(&self.sources.items)?;
        let (manifest, identity) = (chunks::cut(encoded.as_slice())?, Identity::new()?);
        self.sources.store.add(with_offsets(&manifest), &Holder::Memory(encoded.into()));
        let mut destination = Box::new(self.origin.destination.clone());
        // As in rsync, nothing is removed after an error.
        destination.options.delete &= self.sources.failed.is_empty();
        destination.sources = self.origin.sources.iter().filter_map(|it| crate::scan::fingerprint(&it.path)).collect();
        for (node, address) in self.origin.addresses.iter().copied().enumerate() {
            let (destination, manifest) = (destination.clone(), manifest.clone());
            self.send_message(node, &ToReceiver::Start { destination, manifest, identity: identity.clone(), address })?;
        }
        while self.changed.is_none() && self.nodes.iter().any(|node| node.result.is_none()) {
            let event = self.link.next()?;
            // While events are waiting, this process is the slow one.
            let newest = self.nodes.iter().map(|node| node.heard_at).max().filter(|_| event.is_some());
            let now = newest.unwrap_or_else(Instant::now);
            match event {
                Some((node, _)) if node >= self.nodes.len() => {}
                Some((node, LinkEvent::Output(bytes))) => self.read(node, &bytes)?,
                Some((node, LinkEvent::Ended(reason))) => self.finish(node, Err(reason)),
                None => {}
            }
            if let Some(node) =
                self.nodes.iter().position(|node| node.result.is_none() && now > node.heard_at + SILENCE_MAX)
            {
                self.finish(node, Err(format!("it has not answered for {} s", SILENCE_MAX.as_secs())));
            }
        }
        Ok(())
    }

    fn send_message(&mut self, node: usize, message: &ToReceiver) -> io::Result<()> {
        let mut frame = Vec::new();
        write_message(&mut frame, message)?;
        self.link.send(node, &frame)
    }

    fn read(&mut self, node: usize, bytes: &[u8]) -> io::Result<()> {
        let mut unread = std::mem::take(&mut self.nodes[node].unread);
        unread.extend_from_slice(bytes);
        let mut rest = unread.as_slice();
        while is_whole(rest) && self.nodes[node].result.is_none() && self.changed.is_none() {
            match read_frame(&mut rest)? {
                (CONTROL, message) => match serde_json::from_slice(&message) {
                    Ok(message) => self.handle(node, message)?,
                    Err(_) => self.finish(node, Err("its agent is of another release: run `muster up`".to_owned())),
                },
                (_, request) => self.serve(node, &request)?,
            }
        }
        let found = &mut self.nodes[node];
        (found.unread, found.heard_at) =
            (if found.result.is_none() { rest.to_vec() } else { Vec::new() }, Instant::now());
        Ok(())
    }

    fn handle(&mut self, node: usize, message: FromReceiver) -> io::Result<()> {
        match message {
            FromReceiver::Listening(address) => {
                let peers = self.chain.iter().rev().take(PEERS_MAX).map(|(_, address)| *address).collect();
                // A node must not direct others to an address that is not its own.
                let address = address.filter(|address| Some(address.ip()) == self.origin.addresses[node]);
                self.chain.extend(address.map(|address| (node, address)));
                return self.send_message(node, &ToReceiver::Peers(peers));
            }
            FromReceiver::Progress(bytes) => self.origin.status.lock().nodes[node].0 = bytes,
            FromReceiver::Finished(outcome) => self.finish(node, outcome),
        }
        Ok(())
    }

    fn serve(&mut self, node: usize, mut request: &[u8]) -> io::Result<()> {
        let chunk = Chunk::read(&mut request).ok().filter(|chunk| self.sources.store.contains(*chunk));
        let Some(chunk) = chunk else {
            self.finish(node, Err("it has asked for data that is not part of the copy".to_owned()));
            return Ok(());
        };
        let Some(data) = self.sources.store.get(chunk) else {
            self.changed = self.sources.store.path_of(chunk);
            return Ok(());
        };
        let mut frame = Vec::new();
        write_frame(&mut frame, DATA, &data)?;
        self.link.send(node, &frame)
    }

    fn finish(&mut self, node: usize, outcome: Result<Outcome, String>) {
        if outcome.is_err() {
            self.chain.retain(|(other, _)| *other != node);
        }
        let shown = &mut self.origin.status.lock();
        shown.nodes[node] = (if outcome.is_ok() { shown.bytes.unwrap_or(0) } else { shown.nodes[node].0 }, true);
        self.nodes[node].result.get_or_insert(NodeResult { outcome, took: self.begun.elapsed() });
    }
}

/// Whether the bytes begin with a complete frame.
fn is_whole(bytes: &[u8]) -> bool {
    let length = bytes.get(4..8).and_then(|length| length.try_into().ok()).map(u32::from_be_bytes);
    length.is_some_and(|length| bytes.len() - 8 >= length as usize)
}
