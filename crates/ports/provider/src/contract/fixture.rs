//! What a provider's tests pass to the contract suite.

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use muster_types::NodeName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{Dialer, Machine, MachineRequest, Provider, ProviderError};

/// Opens a second handle to the same machines, as another process would.
pub type Reopen = Arc<dyn Fn() -> BoxFuture<'static, Result<Arc<dyn Provider>, ProviderError>> + Send + Sync>;

/// Lists what remains of the provider's resources: processes, mounts, folders.
pub type Leftovers = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Asks a machine for the id of its current boot; `None` if it does not answer.
type BootId = Arc<dyn Fn(muster_types::MachineId) -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// A provider to test and the parameters of the tests. Created again for each case.
pub struct Fixture {
    pub provider: Arc<dyn Provider>,
    /// Returns the request for a machine with a given name. The suite sets the token and adds a tag.
    pub request: Arc<dyn Fn(&NodeName) -> MachineRequest + Send + Sync>,
    pub probe: Option<Arc<dyn Probe>>,
    pub reopen: Option<Reopen>,
    pub leftovers: Option<Leftovers>,
    pub boot_id: Option<BootId>,
    /// How long a change may take to become visible.
    pub patience: Duration,
    /// How long to check that a machine does not respond.
    pub silence: Duration,
    /// Time limit of a case.
    pub limit: Duration,
    /// Dropped after the case: temporary folders and the like.
    pub keep: Option<Box<dyn Any + Send + Sync>>,
}

impl Fixture {
    /// All machines are requested as in `template`, except for name, token and tags.
    pub fn new(provider: Arc<dyn Provider>, template: MachineRequest) -> Self {
        Self {
            provider,
            request: Arc::new(move |name| MachineRequest { name: name.clone(), ..template.clone() }),
            probe: None,
            reopen: None,
            leftovers: None,
            boot_id: None,
            patience: Duration::from_secs(30),
            silence: Duration::from_millis(300),
            limit: Duration::from_mins(2),
            keep: None,
        }
    }

    #[must_use]
    pub fn probe(mut self, probe: impl Probe + 'static) -> Self {
        self.probe = Some(Arc::new(probe));
        self
    }

    #[must_use]
    pub fn reopen(mut self, reopen: Reopen) -> Self {
        self.reopen = Some(reopen);
        self
    }

    #[must_use]
    pub fn leftovers(mut self, leftovers: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Self {
        self.leftovers = Some(Arc::new(leftovers));
        self
    }

    #[must_use]
    pub fn keep(mut self, keep: impl Any + Send + Sync) -> Self {
        self.keep = Some(Box::new(keep));
        self
    }
}

/// Checks whether a machine responds, and stores a text on it.
#[async_trait]
pub trait Probe: Send + Sync {
    /// One exchange that requires a running process on the machine: an accepted connection is not enough, since a kernel
    /// accepts connections even for frozen processes.
    async fn answers(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<()>;

    /// Whether `put` and `get` work.
    fn keeps_data(&self) -> bool {
        false
    }

    /// The folder to which `put` writes; `None` if a machine has none.
    fn kept_in(&self) -> Option<&Path> {
        None
    }

    /// Writes a text to the machine's disk.
    async fn put(&self, _dialer: &dyn Dialer, _machine: &Machine, _text: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads the text back.
    async fn get(&self, _dialer: &dyn Dialer, _machine: &Machine) -> io::Result<String> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Connects to a port, sends something, and counts any reaction as a response: a byte, or the end of the connection.
#[derive(Debug, Clone)]
pub struct TcpProbe {
    pub port: u16,
    pub say: Vec<u8>,
}

#[async_trait]
impl Probe for TcpProbe {
    async fn answers(&self, dialer: &dyn Dialer, machine: &Machine) -> io::Result<()> {
        let address = *machine.addresses.first().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let mut stream = dialer.connect(SocketAddr::new(address, self.port)).await?;
        stream.write_all(&self.say).await?;
        let mut byte = [0; 1];
        match stream.read(&mut byte).await {
            Ok(_) => Ok(()),
            // A server that rejects the data may close the connection in a way that causes this error.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(()),
            Err(error) => Err(error),
        }
    }
}
