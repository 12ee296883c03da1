//! Connects programs of this machine to ports and desktops of nodes.

mod client_access;
mod control_plane;
pub mod desktop;
mod listener;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_api::{ExecExit, ExecRequest, FRAME_BYTES_MAX, Frame, FrameKind};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::open::Opened;
use muster_cluster::select::select;
use muster_provider::Dialer;
use muster_store::NodeRecord;
use muster_transport::ExecSender;
use muster_types::{ClusterName, NodeName, OneLine};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

pub use client_access::ClientAccess;
pub use control_plane::{ControlPlane, Orchestrator};
pub use listener::{Destination, LocalPorts};

/// After this, a firewall is taken to drop the connection, and the agent is used.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(3);
const MESSAGES_BYTES_MAX: usize = 4 << 10;

/// A node with the ways to it.
pub struct Forwarder {
    node: NodeRecord,
    agents: Agents,
    dialer: Arc<dyn Dialer>,
    /// A direct connection got no answer, so further ones would only wait.
    is_filtered: AtomicBool,
}

impl Forwarder {
    pub async fn new(node: &str, context: &Context) -> Result<Self, Failure> {
        let (opened, nodes) = select(node, context).await?;
        let Ok([node]) = <[NodeRecord; 1]>::try_from(nodes) else {
            let hint = "select a single node; `publish` in the file forwards a port to a whole group";
            return Err(Failure::usage("a connection leads to one node only", hint));
        };
        Self::of(node, &opened)
    }

    fn of(node: NodeRecord, opened: &Opened) -> Result<Self, Failure> {
        if node.addresses.is_empty() {
            let message = format!("{} has no address yet", node.name);
            return Err(Failure::new(message, "`muster status` shows what it is waiting for", ExitStatus::UNREACHABLE));
        }
        let (agents, dialer) = (Agents::new(opened)?, opened.providers.dialer());
        Ok(Self { node, agents, dialer, is_filtered: AtomicBool::new(false) })
    }

    pub fn node(&self) -> &NodeName {
        &self.node.name
    }

    pub fn cluster(&self) -> &ClusterName {
        &self.node.cluster
    }

    /// Connects directly, or else through the agent. Returns when the node's side has ended.
    pub async fn to_port(
        &self,
        port: u16,
        mut input: impl AsyncRead + Unpin,
        mut output: impl AsyncWrite + Unpin,
    ) -> Result<(), Failure> {
        let address = SocketAddr::new(self.node.addresses[0], port);
        if !self.is_filtered.load(Ordering::Relaxed) {
            let limit = DIRECT_TIMEOUT + self.dialer.connect_overhead(address.ip());
            match tokio::time::timeout(limit, self.dialer.connect(address)).await {
                Ok(Ok(mut stream)) => {
                    let (mut from, mut to) = stream.split();
                    // Either side may close the connection at any time.
                    let sending = async {
                        tokio::io::copy(&mut input, &mut to).await.ok();
                        to.shutdown().await.ok();
                    };
                    let receiving = async {
                        tokio::io::copy(&mut from, &mut output).await.ok();
                        output.shutdown().await.ok();
                    };
                    until_received(sending, receiving).await;
                    return Ok(());
                }
                Ok(Err(_)) => {}
                Err(_) => self.is_filtered.store(true, Ordering::Relaxed),
            }
        }
        self.to_helper(&["connect-port".to_owned(), port.to_string(), address.ip().to_string()], input, output).await
    }

    /// Runs the node's program with these arguments, and connects its standard input and output.
    async fn to_helper(
        &self,
        arguments: &[String],
        input: impl AsyncRead + Unpin,
        output: impl AsyncWrite + Unpin,
    ) -> Result<(), Failure> {
        self.to_program(&[&["/proc/self/exe".to_owned()], arguments].concat(), input, output).await
    }

    async fn to_program(
        &self,
        words: &[String],
        input: impl AsyncRead + Unpin,
        mut output: impl AsyncWrite + Unpin,
    ) -> Result<(), Failure> {
        let request = ExecRequest { command: Vec::new(), env: [].into(), cwd: None, user: None, tty: None };
        let (sender, mut receiver) = self.agents.exec(&self.node, &request, words).await?.split();
        let receiving = async {
            let mut messages = Vec::new();
            loop {
                let frame = match receiver.recv().await {
                    Ok(Some(frame)) => frame,
                    end => return Err(self.agents.explain_break(&self.node, end.err().as_ref()).await.into()),
                };
                match frame.kind {
                    // A reader that has gone needs no more.
                    FrameKind::Stdout if output.write_all(&frame.payload).await.and(output.flush().await).is_err() => {
                        return Ok(());
                    }
                    FrameKind::Stderr if messages.len() < MESSAGES_BYTES_MAX => messages.extend(&frame.payload),
                    FrameKind::Exit => return self.ended(&frame, &String::from_utf8_lossy(&messages)),
                    _ => {}
                }
            }
        };
        until_received(send(input, sender), receiving).await
    }

    fn ended(&self, frame: &Frame, messages: &str) -> Result<(), Failure> {
        let exit: ExecExit = serde_json::from_slice(&frame.payload).map_err(anyhow::Error::from)?;
        let mut lines = exit.error.as_deref().unwrap_or(messages).lines();
        let (message, hint) = match (exit.code, lines.next()) {
            (0, _) => return Ok(()),
            (code, _) if code == i32::from(ExitStatus::USAGE.0) => {
                ("its agent is of another release", "run `muster up`")
            }
            (_, message) => (message.unwrap_or("the connection has ended"), lines.next().unwrap_or_default()),
        };
        Err(Failure::new(
            format!("{}: {}", self.node.name, OneLine(message)),
            OneLine(hint).to_string(),
            ExitStatus::FAILED,
        ))
    }
}

/// Runs both until `receiving` has ended.
async fn until_received<T>(sending: impl Future<Output = ()>, receiving: impl Future<Output = T>) -> T {
    let sending = async {
        sending.await;
        std::future::pending::<std::convert::Infallible>().await
    };
    tokio::select! {
        // The other side has ended, so it reads no more.
        result = receiving => result,
        // Never returns.
        never = sending => match never {},
    }
}

async fn send(mut input: impl AsyncRead + Unpin, mut sender: ExecSender) {
    let mut buffer = vec![0; FRAME_BYTES_MAX];
    while let Ok(length @ 1..) = input.read(&mut buffer).await {
        // The other direction tells why.
        if sender.send(Frame::new(FrameKind::Stdin, buffer[..length].to_vec())).await.is_err() {
            return;
        }
    }
    sender.send(Frame::new(FrameKind::StdinClosed, "")).await.ok();
}
