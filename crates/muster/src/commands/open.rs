//! `muster open`: opens the web interface in the browser.

use std::path::Path;

use muster_api::Health;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::store::controller_dir::ControllerDir;
use muster_console::context::CommandContext;
use muster_controller::viewer::Viewer;
use muster_remote::contexts::Contexts;
use muster_remote::web::{WebAccess, start_browser};
use muster_stdx::percent_encode;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::operation::examine;
use crate::remote::command_line;

/// Open the web interface in the browser, already signed in
///
/// Serves a port of this machine until Ctrl-C, or until you sign out. The link works once, and only for your user account.
/// The browser is $BROWSER, or the default one. Without a running controller, it shows this user's clusters by itself; it then
/// has no tasks, and repairs nothing.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster open\n  muster open demo                      start at this cluster\n  \
                        muster open --context office          a controller on another machine\n  \
                        muster open --no-browser --port 7380  print the link, for `ssh -L 7380:localhost:7380`")]
pub(crate) struct Args {
    /// The cluster to show first; default: the list of clusters
    cluster: Option<String>,
    /// The local port; default: a free one
    #[arg(long)]
    port: Option<u16>,
    /// Only print the link
    #[arg(long)]
    no_browser: bool,
}

/// The link to the web interface.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct WebLink<'a> {
    version: Version,
    /// Signs in one browser.
    url: &'a str,
}

documents! {
    const DOCUMENTS:
    "open" => WebLink<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(10)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let cluster = args.cluster.as_ref().or(context.cluster.as_ref());
    let view = cluster.map(|name| format!("clusters/{}", percent_encode(name))).unwrap_or_default();
    show(&format!("{view}?"), args.port, !args.no_browser, context).await
}

/// `view`: the address of the first view, up to the `?` or `&` before a further parameter.
pub(super) async fn show(
    view: &str,
    port: Option<u16>,
    starts_browser: bool,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let is_local = Contexts::read()?.choose(context.controller.as_deref())?.is_none();
    if !is_local || ControllerDir::of(&context.paths).answers() {
        return forward(view, port, starts_browser, None, context).await;
    }

    let socket = context.paths.runtime.join(format!("open-{}.sock", std::process::id()));
    let viewer = Viewer::bind(&socket, command_line, examine, context)?;
    let until = CancellationToken::new();
    let forwarding = async {
        let _ends_viewer = until.clone().drop_guard();
        until.run_until_cancelled(forward(view, port, starts_browser, Some(&socket), context)).await
    };
    let (served, forwarded) = tokio::join!(viewer.run(until.clone()), Box::pin(forwarding));
    served?;
    forwarded.unwrap_or(Ok(ExitStatus::DONE))
}

/// Passes the requests of a browser to the controller, or to the socket of a `Viewer`.
async fn forward(
    view: &str,
    port: Option<u16>,
    starts_browser: bool,
    socket: Option<&Path>,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let WebAccess { url, address, health, gateway, listening } =
        WebAccess::open(view, port, (context.controller.as_deref(), socket), context).await?;
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let printer = &context.printer;
    if printer.is_text() {
        printer.line(&url);
        let Health { caller, role, .. } = health;
        printer.note(&format!("This link signs in one browser as {caller} ({role}). Ctrl-C signs it out."));
        if socket.is_some() {
            printer.note("No controller is running, so failed nodes are not repaired, and there are no tasks.");
        }
    } else {
        printer.json_line(&WebLink { version: VERSION, url: &url })?;
    }
    let browser = async {
        if starts_browser && !start_browser(&url).await {
            let port = address.port();
            printer.note("No browser could be started: open the link yourself.");
            printer.hint(&format!("from another machine, connect with `ssh -L {port}:127.0.0.1:{port}` first"));
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        // The browser has signed out, and has its answer.
        () = gateway.serve(listening) => printer.note("Signed out."),
        // Never ends; the browser keeps running.
        () = browser => {}
        // Closes all connections, which the page reports.
        _ = interrupt.recv() => {}
        // As above.
        _ = terminate.recv() => {}
    }
    Ok(ExitStatus::DONE)
}
