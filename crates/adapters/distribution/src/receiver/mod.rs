//! The part of a copy that runs on a node.

mod fetch;
mod update;

use std::io::{self, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use muster_storage::Pace;

use crate::chunks::{Chunk, Holder, Store};
use crate::manifest;
use crate::message::{Destination, FromReceiver, Outcome, ToReceiver, read_frame, write_message};
use crate::target::Target;
use fetch::Fetcher;
use update::Update;

const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Sends whole frames, so that those of several threads do not mix.
fn send_to_origin(frames: &[u8]) -> io::Result<()> {
    let mut output = io::stdout().lock();
    output.write_all(frames).and_then(|()| output.flush())
}

fn send_message(message: &FromReceiver) -> io::Result<()> {
    write_message(&mut io::stdout().lock(), message)
}

fn next_message(input: &Receiver<(u32, Vec<u8>)>) -> io::Result<ToReceiver> {
    Ok(serde_json::from_slice(&input.recv().map_err(io::Error::other)?.1)?)
}

/// Talks to the origin on standard input and output. Returns when the input ends; the caller must then end the process.
pub fn receive() -> io::Result<()> {
    let (frames, input) = sync_channel(1024);
    std::thread::Builder::new().spawn(move || {
        // The origin learns of an error by this message, or by the silence.
        send_message(&FromReceiver::Finished(work(input).map_err(|error| error.to_string()))).ok();
    })?;
    let mut stdin = BufReader::with_capacity(1 << 20, io::stdin());
    while let Ok(frame) = read_frame(&mut stdin) {
        // After the work has ended, nothing needs them.
        frames.send(frame).ok();
    }
    Ok(())
}

fn work(input: Receiver<(u32, Vec<u8>)>) -> io::Result<Outcome> {
    let unexpected = || io::Error::other("unexpected message; run `muster up`");
    let ToReceiver::Start { destination, manifest, identity, address } = next_message(&input)? else {
        return Err(unexpected());
    };
    let (tls, store) = (identity.tls().map_err(io::Error::other)?, Arc::new(Store::default()));
    // Behind NAT the address is not the node's own. It then only receives.
    let listener = address.and_then(|address| TcpListener::bind((address, 0)).ok());
    send_message(&FromReceiver::Listening(listener.as_ref().and_then(|listener| listener.local_addr().ok())))?;
    listener.map_or(Ok(()), |listener| tls.serve(listener, Arc::clone(&store)))?;
    let ToReceiver::Peers(peers) = next_message(&input)? else { return Err(unexpected()) };
    let done_bytes = Arc::new(AtomicU64::new(0));
    let reported = Arc::clone(&done_bytes);
    std::thread::Builder::new().spawn(move || {
        while send_message(&FromReceiver::Progress(reported.load(Ordering::Relaxed))).is_ok() {
            std::thread::sleep(PROGRESS_EVERY);
        }
    })?;
    let mut fetcher = Fetcher::new(&tls, peers, input, Pace::new(destination.options.bytes_per_second));
    let result = fetch_manifest(&destination, &manifest, &mut fetcher, &store).and_then(|target| {
        Update { target: &target, store: &store, fetcher, done_bytes: &done_bytes, outcome: Outcome::default() }.run()
    });
    store.complete();
    result
}

fn fetch_manifest(
    destination: &Destination,
    chunks: &[Chunk],
    fetcher: &mut Fetcher<'_>,
    store: &Store,
) -> io::Result<Target> {
    fetcher.expect(chunks.iter().copied());
    let mut bytes = Vec::new();
    for &chunk in chunks {
        let data = fetcher.get(chunk)?;
        bytes.extend_from_slice(&data);
        store.add([(chunk, 0)], &Holder::Memory(data.into()));
    }
    fetcher.received_bytes = 0;
    Target::new(destination, manifest::decode(&bytes)?)
}
