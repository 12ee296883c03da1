//! Opens ports of this machine that only the user's own programs can use, and passes their connections on.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Reporter;
use muster_stdx::{OnError, Supervisor};
use muster_sys::peer::SocketOwners;
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::Semaphore;

use super::Forwarder;

/// Maximum number of concurrent connections for each port; further ones wait.
const CONNECTIONS_MAX: usize = 256;

/// Where the connections to a port go.
pub enum Destination {
    Port(Arc<Forwarder>, u16),
    /// A program that is started for each connection, and has it as its standard input and output.
    Program(Vec<String>),
}

pub struct LocalPorts {
    /// Cancelling its token closes the ports. It is cancelled when a port fails.
    pub supervisor: Supervisor,
    /// Gets the reason when a connection cannot be passed on.
    pub reporter: Arc<dyn Reporter>,
}

impl LocalPorts {
    /// Opens the port `own`, or a free one if it is 0. Returns its address.
    pub async fn open(&self, own: u16, destination: Destination) -> Result<SocketAddr, Failure> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, own)).await.map_err(|error| taken(own, error))?;
        let at = listener.local_addr()?;
        let owners = SocketOwners::of(at).map_err(|error| {
            let message = format!("cannot restrict the port to your user: {error}");
            Failure::new(message, "load the kernel module: `sudo modprobe tcp_diag`", ExitStatus::FAILED)
        })?;
        let ports = Self { supervisor: self.supervisor.clone(), reporter: Arc::clone(&self.reporter) };
        self.supervisor.spawn("port", OnError::Shutdown, ports.accept(listener, owners, Arc::new(destination)));
        Ok(at)
    }

    /// Opens a Unix socket with a program for each connection. Only the user may have access to its folder.
    pub(super) fn open_socket(&self, path: &Path, program: Vec<String>) -> Result<(), Failure> {
        let (listener, supervisor) = (UnixListener::bind(path)?, self.supervisor.clone());
        self.supervisor.spawn("socket", OnError::Shutdown, accept_on_socket(listener, program, supervisor));
        Ok(())
    }

    async fn accept(self, listener: TcpListener, owners: SocketOwners, to: Arc<Destination>) -> std::io::Result<()> {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let permit = Arc::clone(&room).acquire_owned().await.map_err(std::io::Error::other)?;
            let (connection, peer) = listener.accept().await?;
            if !connection.local_addr().and_then(|here| owners.is_trusted(here, peer)).unwrap_or(false) {
                continue;
            }
            let (to, reporter) = (Arc::clone(&to), Arc::clone(&self.reporter));
            self.supervisor.spawn("call", OnError::Log, async move {
                let _permit = permit;
                if let Err(failure) = Box::pin(to.serve(connection)).await {
                    let hint = if let Failure::Error { hint, .. } = &failure { hint.as_str() } else { "" };
                    reporter.problem(&failure.message(), hint);
                }
                Ok::<_, std::io::Error>(())
            });
        }
    }
}

impl Destination {
    async fn serve(&self, mut connection: TcpStream) -> Result<(), Failure> {
        connection.set_nodelay(true)?;
        match self {
            Self::Port(forwarder, port) => {
                let (input, output) = connection.split();
                forwarder.to_port(*port, input, output).await
            }
            Self::Program(words) => {
                let socket = connection.into_std()?;
                socket.set_nonblocking(false)?;
                Ok(run_with(words, socket.into()).await?)
            }
        }
    }
}

async fn accept_on_socket(listener: UnixListener, program: Vec<String>, supervisor: Supervisor) -> std::io::Result<()> {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = Arc::clone(&room).acquire_owned().await.map_err(std::io::Error::other)?;
        let (socket, program) = (listener.accept().await?.0.into_std()?, program.clone());
        socket.set_nonblocking(false)?;
        supervisor.spawn("call", OnError::Log, async move {
            let _permit = permit;
            run_with(&program, socket.into()).await
        });
    }
}

/// Runs a program with a connection as its standard input and output. It reports its own failure.
async fn run_with(words: &[String], socket: OwnedFd) -> std::io::Result<()> {
    let mut command = tokio::process::Command::new(&words[0]);
    command.args(&words[1..]).stdin(socket.try_clone()?).stdout(socket);
    command.kill_on_drop(true).status().await.map(drop)
}

fn taken(port: u16, error: std::io::Error) -> Failure {
    let message = anyhow::Error::from(error).context(format!("cannot open port {port} on this machine"));
    let hint = format!("choose another port, or find the program that uses it: ss -ltnp sport = :{port}");
    Failure::of(message, hint, ExitStatus::FAILED)
}
