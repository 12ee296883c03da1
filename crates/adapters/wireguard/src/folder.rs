//! The files of a node's tunnel, and the socket by which its process is asked and stopped.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_stdx::{Backoff, FileLock, LockMode, create_private_dir, write_atomic};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::device::remove_own;
use crate::{Config, PrivateKey, PublicKey, Status, TunnelError};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Nobody else waits for this answer, and a busy machine should not fail.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(12);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The one byte of a request on the socket.
pub(crate) const STATUS: u8 = b's';
pub(crate) const RELOAD: u8 = b'r';
pub(crate) const STOP: u8 = b'q';

/// The lasting keys that invited machines have registered at a hub, by their temporary keys.
pub(crate) type Registrations = BTreeMap<PublicKey, PublicKey>;

#[derive(Debug, Clone)]
pub struct Folder(PathBuf);

impl Folder {
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// The folder of a node, below that of its agent.
    pub fn of_agent(state_dir: &Path) -> Self {
        Self(state_dir.join("vpn"))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Creates the key unless it exists. It never leaves the machine.
    pub fn key(&self) -> io::Result<PrivateKey> {
        if let Some(key) = self.read("key.json")? {
            return Ok(key);
        }
        let key = PrivateKey::generate();
        self.write("key.json", &key).map(|()| key)
    }

    pub fn config(&self) -> io::Result<Option<Config>> {
        self.read("config.json")
    }

    pub fn set_config(&self, config: &Config) -> io::Result<()> {
        self.write("config.json", config)
    }

    /// Whether the node has returned to the address at its site.
    pub fn has_left(&self) -> bool {
        matches!(self.read("left.json"), Ok(Some(true)))
    }

    pub fn set_left(&self, has_left: bool) -> io::Result<()> {
        if has_left == self.has_left() { Ok(()) } else { self.write("left.json", &has_left) }
    }

    pub(crate) fn has_config(&self) -> bool {
        self.0.join("config.json").exists()
    }

    pub(crate) fn registrations(&self) -> io::Result<Registrations> {
        Ok(self.read("registrations.json")?.unwrap_or_default())
    }

    pub(crate) fn set_registrations(&self, registrations: &Registrations) -> io::Result<()> {
        self.write("registrations.json", registrations)
    }

    pub(crate) fn marker(&self) -> PathBuf {
        self.0.join("interface")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.0.join("control")
    }

    /// `None` while a process runs the tunnel.
    pub(crate) fn lock(&self) -> io::Result<Option<FileLock>> {
        FileLock::try_acquire(fs_err::File::open(&self.0)?, LockMode::Exclusive)
    }

    pub fn is_running(&self) -> bool {
        self.lock().is_ok_and(|lock| lock.is_none())
    }

    pub async fn status(&self) -> io::Result<Status> {
        self.ask(STATUS).await
    }

    /// Returns when the process has applied the stored settings.
    pub async fn reload(&self) -> io::Result<Status> {
        self.ask(RELOAD).await
    }

    /// Ends the process and removes the interface, also one that a killed process has left. The files stay.
    pub async fn stop(&self) -> Result<(), TunnelError> {
        let mut backoff = Backoff::from_millis(10, 200).within(STOP_TIMEOUT);
        while self.0.exists() {
            if let Some(_lock) = self.lock()? {
                return remove_own(&self.marker()).await;
            }
            // It ends without an answer.
            if self.ask(STOP).await.is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
                self.kill().await;
            }
            if !backoff.wait().await {
                return Err(TunnelError::Stuck);
            }
        }
        Ok(())
    }

    async fn kill(&self) {
        let listener = UnixStream::connect(self.socket()).await.and_then(|stream| stream.peer_cred());
        // The id is zero for a process in another namespace.
        if let Some(pid) = listener.ok().and_then(|it| it.pid()).filter(|pid| *pid > 1) {
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
    }

    async fn ask(&self, request: u8) -> io::Result<Status> {
        let exchange = async {
            let (mut stream, mut answer) = (UnixStream::connect(self.socket()).await?, Vec::new());
            stream.write_u8(request).await?;
            stream.read_to_end(&mut answer).await?;
            Ok(serde_json::from_slice(&answer)?)
        };
        timeout(if request == RELOAD { RELOAD_TIMEOUT } else { ANSWER_TIMEOUT }, exchange).await?
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let path = self.0.join(name);
        let damaged = |_| io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", path.display()));
        match fs_err::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            content => serde_json::from_slice(&content?).map(Some).map_err(damaged),
        }
    }

    fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        create_private_dir(&self.0)?;
        write_atomic(&self.0.join(name), &serde_json::to_vec(value)?, 0o600)
    }
}
