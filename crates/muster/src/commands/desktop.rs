//! `muster desktop`: shows the X11 session of a node in a VNC viewer or in the browser.

use std::net::SocketAddr;
use std::process::Stdio;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_operations::forward::{Destination, Forwarder};
use schemars::JsonSchema;
use serde::Serialize;

use super::forward::OpenPorts;
use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};
use crate::nested;

/// Show the running X11 session of a node in a VNC viewer or in the browser
///
/// The node needs the package x11vnc, which runs only while somebody is connected, and opens no port there. Each connection is in
/// the audit log. The viewer is $VNCVIEWER, or `vncviewer`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster desktop client-3\n  muster desktop client-3 --view-only\n  \
                        muster desktop client-3 --browser       in the web interface of the controller\n  \
                        muster desktop client-3 --no-viewer     print an address for another viewer")]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Args {
    /// The node; CLUSTER:NODE for another cluster
    node: String,
    /// The display, such as :1; default: the one on the node's screen
    #[arg(long, value_name = "DISPLAY", value_parser = display)]
    display: Option<u32>,
    /// Send neither keys nor clicks
    #[arg(long)]
    view_only: bool,
    /// Open it in the web interface
    #[arg(long, conflicts_with_all = ["no_viewer", "port"])]
    browser: bool,
    /// Only print the local address, and serve it until Ctrl-C
    #[arg(long)]
    no_viewer: bool,
    /// The local port; default: a free one
    #[arg(long)]
    port: Option<u16>,
    /// Speak VNC on standard input and output
    #[arg(long, hide = true)]
    stdio: bool,
    /// Only print cluster, node and display
    #[arg(long, hide = true, conflicts_with = "stdio")]
    check: bool,
}

/// The address for a VNC viewer.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct DesktopAddress<'a> {
    version: Version,
    listens: SocketAddr,
    node: &'a str,
    display: &'a str,
}

documents! {
    const DOCUMENTS:
    "desktop" => DesktopAddress<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(13)),
    documents: &[DOCUMENTS],
    execution,
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

fn display(text: &str) -> Result<u32, String> {
    text.trim_start_matches(':').parse().map_err(|_| "write its number, as in :1".to_owned())
}

fn execution(args: &Args) -> Execution {
    if !args.stdio {
        return Execution::new(if args.check { Route::Look(Permission::Operate) } else { Route::Here });
    }
    let (nodes, action) = (Some(args.node.clone()), format!("desktop {}", args.node));
    let order = Some(AuditedCommand { nodes, action, arguments: args.options().join(" ") });
    Execution {
        input: Input::Everything,
        ends_with_reader: true,
        order,
        ..Execution::new(Route::Look(Permission::Operate))
    }
}

impl Args {
    /// Those that the program on the node takes, too.
    fn options(&self) -> Vec<String> {
        let display = self.display.map(|display| format!("--display={display}"));
        display.into_iter().chain(self.view_only.then(|| "--view-only".to_owned())).collect()
    }
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.stdio || args.check {
        return Box::pin(connect(&args, context)).await;
    }
    let options = args.options();
    let check: Vec<&str> =
        ["desktop", &args.node, "--check"].into_iter().chain(options.iter().map(String::as_str)).collect();
    let found = nested::output(&check, context).await?;
    let [cluster, node, display] = found.split_whitespace().collect::<Vec<_>>()[..] else {
        return Err(Failure::new("the node has not named its display", "run `muster upgrade`", ExitStatus::FAILED));
    };
    if args.browser {
        let query =
            format!("display={}&{}", display.trim_start_matches(':'), if args.view_only { "keys=off&" } else { "" });
        return super::open::show(&format!("clusters/{cluster}/nodes/{node}/desktop?{query}"), None, true, context)
            .await;
    }
    let mut open = OpenPorts::new(context)?;
    let words = vec!["desktop".to_owned(), format!("{cluster}:{node}"), "--stdio".to_owned()];
    let destination = Destination::Program([nested::program(context)?, words, options].concat());
    let listens = open.ports.open(args.port.unwrap_or(0), destination).await?;
    if context.printer.is_text() {
        context
            .printer
            .line(&format!("{listens} shows display {display} of {node} to a VNC viewer; press Ctrl-C to stop"));
    } else {
        context.printer.json_line(&DesktopAddress { version: VERSION, listens, node, display })?;
    }
    let viewer = async {
        match view(listens, args.no_viewer).await {
            Some(Ok(status)) => return if status.success() { ExitStatus::DONE } else { ExitStatus::FAILED },
            Some(Err(error)) => {
                let hint = "connect another viewer to this address, install tigervnc-viewer, or use `--browser`";
                context.reporter.problem(&format!("cannot start the VNC viewer: {error}"), hint);
            }
            None => {}
        }
        std::future::pending().await
    };
    tokio::select! {
        // Ends the viewer, too.
        result = open.serve() => result,
        // Its window is closed, so the port is no longer needed.
        status = viewer => Ok(status),
    }
}

/// Returns when the viewer has ended.
async fn view(address: SocketAddr, is_unwanted: bool) -> Option<std::io::Result<std::process::ExitStatus>> {
    let line = std::env::var("VNCVIEWER").unwrap_or_else(|_| "vncviewer".to_owned());
    let mut words = line.split_whitespace();
    let mut command = tokio::process::Command::new(words.next().filter(|_| !is_unwanted)?);
    // With one colon, viewers take the number for that of a display.
    command.args(words).arg(format!("{}::{}", address.ip(), address.port()));
    Some(command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).status().await)
}

async fn connect(args: &Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let forwarder = Forwarder::new(&args.node, context).await?;
    let mut words = [vec!["desktop-session".to_owned()], args.options()].concat();
    if args.check {
        let mut found = format!("{} {} ", forwarder.cluster(), forwarder.node()).into_bytes();
        words.push("--check".to_owned());
        forwarder.to_helper(&words, tokio::io::empty(), &mut found).await?;
        context.printer.raw(&found);
    } else {
        forwarder.to_helper(&words, tokio::io::stdin(), tokio::io::stdout()).await?;
    }
    Ok(ExitStatus::DONE)
}
