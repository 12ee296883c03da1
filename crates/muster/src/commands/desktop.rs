//! `muster desktop`: shows the X11 session of a node in a VNC viewer or in the browser.

use std::net::SocketAddr;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_operations::forward::desktop::{DesktopRequest, run_viewer};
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
    let order = Some(AuditedCommand { nodes, action, arguments: args.request().options().join(" ") });
    Execution {
        input: Input::Everything,
        ends_with_reader: true,
        order,
        ..Execution::new(Route::Look(Permission::Operate))
    }
}

impl Args {
    fn request(&self) -> DesktopRequest<'_> {
        DesktopRequest { node: &self.node, display: self.display, is_view_only: self.view_only }
    }
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let request = args.request();
    if args.check {
        context.printer.raw(&Box::pin(request.describe(context)).await?);
        return Ok(ExitStatus::DONE);
    }
    if args.stdio {
        Box::pin(request.connect(tokio::io::stdin(), tokio::io::stdout(), context)).await?;
        return Ok(ExitStatus::DONE);
    }

    let desktop = request.find(&nested::program(context)?).await?;
    if args.browser {
        return super::open::show(&desktop.web_view, None, true, context).await;
    }

    let mut open = OpenPorts::new(context)?;
    let listens = open.ports.open(args.port.unwrap_or(0), desktop.destination).await?;
    let node = &desktop.node;
    let display = &desktop.display;
    if context.printer.is_text() {
        context
            .printer
            .line(&format!("{listens} shows display {display} of {node} to a VNC viewer; press Ctrl-C to stop"));
    } else {
        context.printer.json_line(&DesktopAddress { version: VERSION, listens, node, display })?;
    }
    let viewer = async {
        if !args.no_viewer
            && let Some(status) = run_viewer(listens, context).await
        {
            return status;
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
