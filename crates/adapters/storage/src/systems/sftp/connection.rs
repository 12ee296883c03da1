//! Speaks version 3 of SFTP (draft-ietf-secsh-filexfer-02) through `ssh`, with many requests under way at once.

use std::collections::HashMap;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use muster_stdx::{OnError, Supervisor};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{mpsc, oneshot};

use crate::{ErrorKind, Result, StorageError};

const INIT: u8 = 1;
const STATUS: u8 = 101;
const EXTENDED: u8 = 200;
const PACKET_BYTES_MAX: u32 = 1 << 20;
const LOGIN_TIMEOUT: Duration = Duration::from_mins(1);

/// `None` when the connection has ended.
type Waiting = Mutex<Option<HashMap<u32, oneshot::Sender<Bytes>>>>;

/// Ends when it is dropped.
pub(super) struct Connection {
    requests: mpsc::Sender<Vec<u8>>,
    waiting: Arc<Waiting>,
    next_id: AtomicU32,
    extensions: Vec<Bytes>,
    _ssh: Child,
}

/// A request that is being built. Its length and its id are filled in when it is sent.
pub(super) struct Packet(Vec<u8>);

/// The rest of an answer.
pub(super) struct Fields(Bytes);

impl Packet {
    pub(super) fn new(kind: u8) -> Self {
        Self(vec![0, 0, 0, 0, kind, 0, 0, 0, 0])
    }

    pub(super) fn extended(name: &str) -> Self {
        Self::new(EXTENDED).text(name)
    }

    pub(super) fn number(mut self, value: u32) -> Self {
        self.0.put_u32(value);
        self
    }

    pub(super) fn offset(mut self, value: u64) -> Self {
        self.0.put_u64(value);
        self
    }

    pub(super) fn text(self, value: impl AsRef<[u8]>) -> Self {
        let mut packet = self.number(u32::try_from(value.as_ref().len()).unwrap_or(u32::MAX));
        packet.0.extend_from_slice(value.as_ref());
        packet
    }

    fn finish(mut self, id: u32) -> Vec<u8> {
        let length = u32::try_from(self.0.len() - 4).unwrap_or(u32::MAX);
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0[5..9].copy_from_slice(&id.to_be_bytes());
        self.0
    }
}

fn malformed<T>(_: T) -> StorageError {
    StorageError::new(ErrorKind::Failed, "the server's answer is not one of SFTP")
        .hint("the account's shell must print nothing when it starts")
}

fn lost<T>(_: T) -> StorageError {
    StorageError::new(ErrorKind::Temporary, "the connection was lost")
}

impl Fields {
    pub(super) fn number(&mut self) -> Result<u32> {
        self.0.try_get_u32().map_err(malformed)
    }

    pub(super) fn offset(&mut self) -> Result<u64> {
        self.0.try_get_u64().map_err(malformed)
    }

    pub(super) fn text(&mut self) -> Result<Bytes> {
        let length = self.number()? as usize;
        if length <= self.0.len() { Ok(self.0.split_to(length)) } else { Err(malformed(())) }
    }
}

async fn receive(output: &mut BufReader<ChildStdout>) -> io::Result<Bytes> {
    let length = output.read_u32().await?;
    if !(5..=PACKET_BYTES_MAX).contains(&length) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut packet = vec![0; length as usize];
    output.read_exact(&mut packet).await?;
    Ok(packet.into())
}

impl Connection {
    /// `explain` gets the messages of `ssh` if the log-in fails.
    pub(super) async fn open(mut ssh: Command, explain: impl FnOnce(&str) -> StorageError + Send) -> Result<Self> {
        let mut ssh =
            ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(|error| {
                StorageError::new(ErrorKind::Failed, format!("cannot run `ssh`: {error}"))
                    .hint("install openssh-client")
            })?;
        let (mut input, output) = ssh.stdin.take().zip(ssh.stdout.take()).expect("they are pipes");
        let mut output = BufReader::with_capacity(256 << 10, output);
        // If `ssh` has ended, reading fails as well. The version takes the place of the id.
        input.write_all(&Packet::new(INIT).finish(3)).await.ok();
        let mut greeting = match tokio::time::timeout(LOGIN_TIMEOUT, receive(&mut output)).await.map_err(lost)? {
            Ok(packet) => Fields(packet.slice(5..)),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(malformed(())),
            Err(_) => return Err(explain(&String::from_utf8_lossy(&ssh.wait_with_output().await?.stderr))),
        };
        let extensions = std::iter::from_fn(|| greeting.text().ok()).step_by(2).collect();
        let (requests, mut queue) = mpsc::channel::<Vec<u8>>(64);
        let waiting: Arc<Waiting> = Arc::new(Mutex::new(Some(HashMap::new())));
        let (supervisor, answered) = (Supervisor::new(), Arc::clone(&waiting));
        // Both tasks end with `ssh`.
        supervisor.spawn("sftp requests", OnError::Log, async move {
            while let Some(packet) = queue.recv().await {
                input.write_all(&packet).await?;
            }
            Ok::<(), io::Error>(())
        });
        supervisor.spawn("sftp answers", OnError::Log, async move {
            while let Ok(packet) = receive(&mut output).await {
                let id = packet.slice(1..).get_u32();
                let asker = answered.lock().as_mut().and_then(|waiting| waiting.remove(&id));
                asker.map(|asker| asker.send(packet));
            }
            answered.lock().take();
            Ok::<(), io::Error>(())
        });
        Ok(Self { requests, waiting, next_id: AtomicU32::new(0), extensions, _ssh: ssh })
    }

    pub(super) fn is_alive(&self) -> bool {
        self.waiting.lock().is_some()
    }

    pub(super) fn supports(&self, extension: &str) -> bool {
        self.extensions.iter().any(|known| known == extension)
    }

    /// `None` for the status that means success or the end of a file or list.
    pub(super) async fn ask(&self, packet: Packet) -> Result<Option<Fields>> {
        let (id, (asker, answer)) = (self.next_id.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.waiting.lock().as_mut().ok_or(()).map_err(lost)?.insert(id, asker);
        self.requests.send(packet.finish(id)).await.map_err(lost)?;
        let answer = answer.await.map_err(lost)?;
        let mut fields = Fields(answer.slice(5..));
        if answer[0] != STATUS {
            return Ok(Some(fields));
        }
        match fields.number()? {
            0 | 1 => Ok(None),
            2 => Err(StorageError::not_found()),
            3 => Err(StorageError::new(ErrorKind::Denied, "permission denied")),
            _ => {
                let message = String::from_utf8_lossy(&fields.text().unwrap_or_default()).into_owned();
                Err(StorageError::new(
                    ErrorKind::Failed,
                    format!("the server answers: {}", muster_types::OneLine(&message)),
                ))
            }
        }
    }

    /// For requests that have an answer with fields.
    pub(super) async fn get(&self, packet: Packet) -> Result<Fields> {
        self.ask(packet).await?.ok_or(()).map_err(malformed)
    }
}
