//! Fetches chunks from the best source that works: from the peers in their order, and last from the origin.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::Receiver;

use muster_storage::Pace;

use super::send_to_origin;
use crate::chunks::Chunk;
use crate::message::{DATA, WAIT, WANT, read_frame, write_frame};
use crate::peers::{Connection, Tls};

/// Requests that are under way: enough for 300 Mbit/s with a round trip of 100 ms.
const WINDOW_BYTES: u64 = 4 << 20;
/// The requests must fit into the buffers of a connection, since nothing is read while they are sent.
const WINDOW_CHUNKS: usize = 512;

pub(super) struct Fetcher<'a> {
    tls: &'a Tls,
    peers: VecDeque<SocketAddr>,
    /// `None`: the origin, or none has been tried yet.
    peer: Option<Connection>,
    from_origin: Receiver<(u32, Vec<u8>)>,
    /// The chunks that `next` returns, of which the first `asked` have been requested.
    queue: VecDeque<Chunk>,
    asked: usize,
    asked_bytes: u64,
    pace: Pace,
    pub(super) received_bytes: u64,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(tls: &'a Tls, peers: Vec<SocketAddr>, from_origin: Receiver<(u32, Vec<u8>)>, pace: Pace) -> Self {
        let (peers, queue) = (peers.into(), VecDeque::new());
        Self { tls, peers, peer: None, from_origin, queue, asked: 0, asked_bytes: 0, pace, received_bytes: 0 }
    }

    pub(super) fn expect(&mut self, chunks: impl IntoIterator<Item = Chunk>) {
        self.queue.extend(chunks);
    }

    /// Returns a chunk. It is faster if it is the next of those that are expected.
    pub(super) fn get(&mut self, chunk: Chunk) -> io::Result<Vec<u8>> {
        if self.queue.front() != Some(&chunk) {
            // It is needed before those that were requested, which are requested again.
            let requested: Vec<Chunk> = self.queue.iter().take(self.asked).copied().collect();
            let later = self.queue.split_off(self.asked);
            while !self.queue.is_empty() {
                self.next()?;
            }
            self.queue = std::iter::once(chunk).chain(requested).chain(later).collect();
        }
        self.next()
    }

    fn next(&mut self) -> io::Result<Vec<u8>> {
        let chunk = self.queue[0];
        loop {
            while self.peer.is_none()
                && let Some(address) = self.peers.pop_front()
            {
                self.peer = self.tls.connect(address).ok();
            }
            match self.exchange().and_then(|data| {
                if Chunk::of(&data) == chunk { Ok(data) } else { Err(io::ErrorKind::InvalidData.into()) }
            }) {
                Ok(data) => {
                    self.queue.pop_front();
                    (self.asked, self.asked_bytes) = (self.asked - 1, self.asked_bytes - u64::from(chunk.size));
                    self.received_bytes += u64::from(chunk.size);
                    std::thread::sleep(self.pace.delay(chunk.size.into()));
                    return Ok(data);
                }
                Err(_) if self.peer.take().is_some() => (self.asked, self.asked_bytes) = (0, 0),
                Err(error) => return Err(error),
            }
        }
    }

    /// Fills the window when it is half empty, and reads one answer.
    fn exchange(&mut self) -> io::Result<Vec<u8>> {
        let mut requests = Vec::new();
        let is_low = self.asked <= WINDOW_CHUNKS / 2 && self.asked_bytes <= WINDOW_BYTES / 2;
        while is_low
            && self.asked < WINDOW_CHUNKS
            && self.asked_bytes < WINDOW_BYTES
            && let Some(chunk) = self.queue.get(self.asked)
        {
            write_frame(&mut requests, WANT, &chunk.to_bytes())?;
            (self.asked, self.asked_bytes) = (self.asked + 1, self.asked_bytes + u64::from(chunk.size));
        }
        let Some(peer) = &mut self.peer else {
            send_to_origin(&requests)?;
            return self
                .from_origin
                .recv()
                .map(|(_, data)| data)
                .map_err(|_| io::Error::other("the copy was interrupted"));
        };
        io::Write::write_all(peer, &requests)?;
        loop {
            match read_frame(peer)? {
                (WAIT, _) => {}
                (DATA, data) => return Ok(data),
                _ => return Err(io::ErrorKind::NotFound.into()),
            }
        }
    }
}
