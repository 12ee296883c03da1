//! Runs a shell or another command in a pseudo-terminal on one node.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use muster_api::{ExecExit, ExecRequest, Frame, FrameKind, WindowSize};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::select::select;
use muster_store::NodeRecord;
use muster_transport::{ExecReceiver, ExecSender, TransportError};

/// A login shell: bash if the node has it, else sh.
const SHELL: [&str; 3] = ["/bin/sh", "-c", "command -v bash >/dev/null && exec bash -l; exec sh -l"];

/// The node of a shell, and the access to its agent.
pub struct Shell {
    node: NodeRecord,
    agents: Agents,
}

pub struct ShellRequest {
    /// Empty for a login shell.
    pub command: Vec<String>,
    pub user: Option<String>,
    /// The value of `TERM`.
    pub term: String,
    pub window: WindowSize,
}

/// What happens on the user's terminal.
pub enum TerminalEvent {
    Keys(Vec<u8>),
    Resized(WindowSize),
    Closed,
}

pub struct ShellInput(ExecSender);

pub struct ShellOutput(ExecReceiver);

/// The connection has ended before the shell.
pub struct LostConnection(Option<TransportError>);

impl Shell {
    /// `node` is a node set that selects one node.
    pub async fn on(node: &str, context: &Context) -> Result<Self, Failure> {
        let (opened, nodes) = select(node, context).await?;
        let Ok([node]) = <[NodeRecord; 1]>::try_from(nodes) else {
            let hint = "select a single node, or use `muster exec` for several";
            return Err(Failure::usage("a shell can be opened on one node only", hint));
        };
        Ok(Self { node, agents: Agents::new(&opened)? })
    }

    pub async fn start(&self, request: ShellRequest) -> Result<(ShellInput, ShellOutput), Failure> {
        let ShellRequest { command, user, term, window } = request;
        let command = if command.is_empty() { SHELL.map(str::to_owned).to_vec() } else { command };
        let env = BTreeMap::from([("TERM".to_owned(), term)]);
        let request = ExecRequest { command, env, cwd: None, user, tty: Some(window) };
        let (sender, receiver) = self.agents.exec(&self.node, &request, &request.command).await?.split();
        Ok((ShellInput(sender), ShellOutput(receiver)))
    }

    /// Looks for the cause. This may take a while, so the caller restores its terminal first.
    pub async fn explain(&self, lost: LostConnection) -> Failure {
        self.agents.explain_break(&self.node, lost.0.as_ref()).await.into()
    }
}

impl ShellInput {
    /// Returns `Break` if the shell takes no more input.
    pub async fn send(&mut self, event: TerminalEvent) -> ControlFlow<()> {
        let frame = match event {
            TerminalEvent::Keys(keys) => Frame::new(FrameKind::Stdin, keys),
            TerminalEvent::Resized(window) => {
                let Ok(size) = serde_json::to_vec(&window) else { return ControlFlow::Continue(()) };
                Frame::new(FrameKind::Resize, size)
            }
            TerminalEvent::Closed => Frame::new(FrameKind::StdinClosed, ""),
        };
        let is_last = frame.kind == FrameKind::StdinClosed;
        if self.0.send(frame).await.is_err() || is_last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

impl ShellOutput {
    /// Passes the output to `show` until the shell ends.
    pub async fn receive(&mut self, show: impl Fn(&[u8])) -> Result<ExecExit, LostConnection> {
        while let Some(frame) = self.0.recv().await.map_err(|error| LostConnection(Some(error)))? {
            if frame.kind == FrameKind::Exit {
                let unreadable = |error: serde_json::Error| ExecExit {
                    code: ExitStatus::UNREACHABLE.0.into(),
                    error: Some(format!("cannot parse the exit status of the shell: {error}")),
                    stdin_bytes: None,
                };
                return Ok(serde_json::from_slice(&frame.payload).unwrap_or_else(unreadable));
            }
            show(&frame.payload);
        }
        Err(LostConnection(None))
    }
}
