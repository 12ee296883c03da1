//! `muster forward`: forwards ports of this machine to a node while the command runs.

use std::net::SocketAddr;
use std::sync::Arc;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_operations::forward::{Destination, Forwarder, LocalPorts};
use muster_remote::contexts::Contexts;
use muster_stdx::Supervisor;
use muster_types::NodeName;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};
use crate::nested;

/// Forward ports of this machine to a node, until Ctrl-C
///
/// Works with every provider, and through a controller. Ports that listen only on the node's loopback address, or that its
/// firewall closes, are reached through its agent. Only your own programs and those of root can connect. For permanent
/// forwarding, use `publish` in the cluster file.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster forward web-1 8080:80          http://127.0.0.1:8080 is port 80 of web-1\n  \
                        muster forward demo:db-1 5432         the same port on both sides\n  \
                        muster forward web-1 0:80             any free port; it is printed\n  \
                        ssh -o ProxyCommand='muster forward web-1 --stdio 22' web-1"
)]
pub(crate) struct Args {
    /// The node; CLUSTER:NODE for another cluster
    node: String,
    /// Local port and port of the node
    #[arg(required_unless_present_any = ["stdio", "check"], value_name = "PORT[:PORT]", value_parser = ports)]
    ports: Vec<(u16, u16)>,
    /// Connect standard input and output to this port of the node instead
    #[arg(long, value_name = "PORT", conflicts_with = "ports")]
    stdio: Option<u16>,
    /// Only print the name of the node
    #[arg(long, hide = true, conflicts_with_all = ["ports", "stdio"])]
    check: bool,
}

/// The forwarded ports; printed when all are open.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ForwardList<'a> {
    version: Version,
    forwards: Vec<ForwardedPort<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ForwardedPort<'a> {
    /// The local address and port.
    listens: SocketAddr,
    node: &'a NodeName,
    /// The port of the node.
    port: u16,
}

fn ports(text: &str) -> Result<(u16, u16), String> {
    let (own, node) = text.split_once(':').unwrap_or((text, text));
    let number = |text: &str| text.parse::<u16>().ok();
    match (number(own), number(node).filter(|port| *port > 0)) {
        (Some(own), Some(node)) => Ok((own, node)),
        _ => Err("give one port, or two as in 8080:80".to_owned()),
    }
}

documents! {
    const DOCUMENTS:
    "forward" => ForwardList<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(4)),
    documents: &[DOCUMENTS],
    execution,
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

fn execution(args: &Args) -> Execution {
    let at_the_cluster = Execution::new(Route::Look(Permission::Operate));
    match args.stdio {
        Some(port) => {
            let (nodes, action) = (Some(args.node.clone()), format!("forward {}", args.node));
            let order = Some(AuditedCommand { nodes, action, arguments: port.to_string() });
            Execution { input: Input::Everything, ends_with_reader: true, order, ..at_the_cluster }
        }
        None if args.check => at_the_cluster,
        None => Execution::new(Route::Here),
    }
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let is_elsewhere = !context.is_direct && Contexts::read()?.choose(context.controller.as_deref())?.is_some();
    let forwarder = if is_elsewhere { None } else { Some(Arc::new(Forwarder::new(&args.node, context).await?)) };
    let node: NodeName = match (&forwarder, args.stdio) {
        (Some(forwarder), Some(port)) => {
            Box::pin(forwarder.to_port(port, tokio::io::stdin(), tokio::io::stdout())).await?;
            return Ok(ExitStatus::DONE);
        }
        (Some(forwarder), None) => forwarder.node().clone(),
        (None, _) => {
            let name = nested::program(context)?.output(&["forward", &args.node, "--check"]).await?;
            name.parse().map_err(anyhow::Error::from)?
        }
    };
    if args.check {
        context.printer.raw(node.as_str().as_bytes());
        return Ok(ExitStatus::DONE);
    }
    let (mut open, mut forwards) = (OpenPorts::new(context)?, Vec::new());
    for (own, port) in args.ports {
        let destination = match &forwarder {
            Some(forwarder) => Destination::Port(Arc::clone(forwarder), port),
            None => {
                let words = ["forward", &args.node, &format!("--stdio={port}")];
                Destination::Program(nested::program(context)?.command_line(&words))
            }
        };
        let at = open.ports.open(own, destination).await?;
        forwards.push(ForwardedPort { listens: at, node: &node, port });
        if context.printer.is_text() {
            context.printer.line(&format!("{at} forwards to port {port} of {node}; press Ctrl-C to stop"));
        }
    }
    if !context.printer.is_text() {
        context.printer.json_line(&ForwardList { version: VERSION, forwards })?;
    }
    open.serve().await
}

/// Ports that stay open until a signal arrives, or until this is dropped.
pub(super) struct OpenPorts {
    pub(super) ports: LocalPorts,
    interrupt: Signal,
    terminate: Signal,
}

impl OpenPorts {
    pub(super) fn new(context: &CommandContext) -> Result<Self, Failure> {
        let ports = LocalPorts { supervisor: Supervisor::new(), reporter: Arc::clone(&context.reporter) };
        Ok(Self { ports, interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    pub(super) async fn terminated(&mut self) {
        self.terminate.recv().await;
    }

    pub(super) async fn serve(&mut self) -> Result<ExitStatus, Failure> {
        let ended = self.ports.supervisor.token();
        tokio::select! {
            // The first of these ends the command.
            _ = self.interrupt.recv() => Ok(ExitStatus::DONE),
            _ = self.terminate.recv() => Ok(ExitStatus::DONE),
            () = ended.cancelled() => Err(Failure::new("a port was closed unexpectedly", "run it again", ExitStatus::FAILED)),
        }
    }
}

impl Drop for OpenPorts {
    fn drop(&mut self) {
        self.ports.supervisor.token().cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_or_two_ports_are_accepted() {
        assert_eq!(ports("8080:80"), Ok((8080, 80)));
        assert_eq!(ports("5432"), Ok((5432, 5432)));
        assert_eq!(ports("0:80"), Ok((0, 80)));
        for bad in ["", "0", "80:0", "a:80", "1:2:3", "70000"] {
            assert!(ports(bad).is_err(), "{bad}");
        }
    }
}
