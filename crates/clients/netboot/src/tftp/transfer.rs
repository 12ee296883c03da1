//! Sends one file by TFTP, a window of blocks at a time.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use muster_types::OneLine;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use super::{Packet, ReadRequest};
use crate::folder::blocking;

const TIMEOUT: Duration = Duration::from_secs(1);
/// After these, nothing is sent unasked: a machine that was reset could take the packets for its new transfer.
const SENDS_MAX: u32 = 6;
/// GRUB leaves a transfer waiting while it reads the initrds before it.
const PAUSE_MAX: Duration = Duration::from_mins(10);
/// At least one window.
const READ_BYTES: usize = 128 << 10;

pub(super) enum Outcome {
    Sent,
    /// The client has not started the transfer. UEFI asks only for the size at first.
    NotWanted,
    Failed(String),
}

pub(super) struct Content {
    file: Option<Arc<File>>,
    length: u64,
    /// The part that was read last, and its offset.
    buffer: Vec<u8>,
    start: u64,
}

enum Answer {
    /// So many blocks of the window have arrived.
    Blocks(u16),
    Error(String),
    Silence,
}

impl Content {
    pub(super) fn text(text: String) -> Self {
        Self { file: None, length: text.len() as u64, buffer: text.into_bytes(), start: 0 }
    }

    pub(super) fn file(file: File, length: u64) -> Self {
        Self { file: Some(Arc::new(file)), length, buffer: Vec::new(), start: 0 }
    }

    /// Shorter only at the end of the file.
    async fn read(&mut self, offset: u64, bytes: usize) -> io::Result<&[u8]> {
        let rest = usize::try_from(self.length - offset).unwrap_or(usize::MAX);
        let (bytes, end) = (bytes.min(rest), self.start + self.buffer.len() as u64);
        if let Some(file) = self.file.clone().filter(|_| offset < self.start || offset + bytes as u64 > end) {
            let mut buffer = std::mem::take(&mut self.buffer);
            buffer.resize(READ_BYTES.min(rest), 0);
            self.buffer = blocking(move || file.read_exact_at(&mut buffer, offset).map(|()| buffer)).await?;
            self.start = offset;
        }
        let skipped = usize::try_from(offset - self.start).map_err(io::Error::other)?;
        Ok(&self.buffer[skipped..skipped + bytes])
    }
}

pub(super) async fn send(socket: &UdpSocket, request: &ReadRequest, mut content: Content) -> io::Result<Outcome> {
    let timeout = request.timeout.unwrap_or(TIMEOUT);
    if let Some(confirmation) = request.confirmation(content.length)
        && !is_confirmed(socket, &confirmation, timeout).await?
    {
        return Ok(Outcome::NotWanted);
    }
    let (block_bytes, window) = (request.block_bytes.unwrap_or(512), request.window.unwrap_or(1));
    // The last block is short, or empty.
    let blocks = content.length / block_bytes as u64 + 1;
    let (mut done, mut sends, mut packet) = (0, 0, Vec::with_capacity(4 + block_bytes));
    while done < blocks {
        let count = u16::try_from((blocks - done).min(window as u64)).map_err(io::Error::other)?;
        let data = content.read(done * block_bytes as u64, window * block_bytes).await?;
        for (index, part) in (1..=count).zip(data.chunks(block_bytes).chain([&[][..]])) {
            packet.clear();
            packet.extend_from_slice(&[0, 3]);
            packet.extend_from_slice(&number(done).wrapping_add(index).to_be_bytes());
            packet.extend_from_slice(part);
            socket.send(&packet).await?;
        }
        sends += 1;
        let wait = if sends < SENDS_MAX { timeout } else { PAUSE_MAX };
        // With a window, a repeated acknowledgement reports that its first block is lost. Following each one would double all
        // further packets (RFC 1123, section 4.2.3.1).
        let least = u16::from(window == 1 || sends > 1);
        match answer(socket, number(done), least..=count, wait).await? {
            Answer::Blocks(0) => {}
            Answer::Blocks(arrived) => (done, sends) = (done + u64::from(arrived), 0),
            Answer::Silence if sends < SENDS_MAX => {}
            Answer::Silence => return Ok(Outcome::Failed(format!("no answer after block {done} of {blocks}"))),
            Answer::Error(_) if done == 0 && request.wants_size && blocks > 1 => return Ok(Outcome::NotWanted),
            Answer::Error(error) => return Ok(Outcome::Failed(format!("{error} after block {done} of {blocks}"))),
        }
    }
    Ok(Outcome::Sent)
}

async fn is_confirmed(socket: &UdpSocket, confirmation: &[u8], timeout: Duration) -> io::Result<bool> {
    for _ in 0..SENDS_MAX {
        socket.send(confirmation).await?;
        match answer(socket, 0, 0..=0, timeout).await? {
            Answer::Blocks(_) => return Ok(true),
            Answer::Error(_) => break,
            Answer::Silence => {}
        }
    }
    Ok(false)
}

/// Waits for the acknowledgement of a block that is one of the `expected` numbers after `base`.
async fn answer(
    socket: &UdpSocket,
    base: u16,
    expected: std::ops::RangeInclusive<u16>,
    wait: Duration,
) -> io::Result<Answer> {
    let (deadline, mut buffer) = (Instant::now() + wait, [0; 128]);
    while let Ok(received) = timeout_at(deadline, socket.recv(&mut buffer)).await {
        match Packet::parse(&buffer[..received?]) {
            Some(Packet::Ack(block)) if expected.contains(&block.wrapping_sub(base)) => {
                return Ok(Answer::Blocks(block.wrapping_sub(base)));
            }
            Some(Packet::Error { code, message }) => {
                return Ok(Answer::Error(format!("error {code} ({})", OneLine(&message))));
            }
            _ => {}
        }
    }
    Ok(Answer::Silence)
}

/// Block numbers go on with 0 after 65535.
fn number(block: u64) -> u16 {
    (block & 0xffff) as u16
}
