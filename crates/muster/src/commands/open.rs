//! `muster open`: opens the web interface of a controller in the browser.

use muster_api::Health;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_remote::web::{WebAccess, start_browser};
use muster_stdx::percent_encode;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Open the web interface of the controller in the browser, already signed in
///
/// Serves a port of this machine until Ctrl-C, or until you sign out. The link works once, and only for your user account.
/// The browser is $BROWSER, or the default one.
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
    section: Some(Section::Inspect(9)),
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
    let WebAccess { url, address, health, gateway, listening } =
        WebAccess::open(view, port, context.controller.as_deref(), context).await?;
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let printer = &context.printer;
    if printer.is_text() {
        printer.line(&url);
        let Health { caller, role, .. } = health;
        printer.note(&format!("This link signs in one browser as {caller} ({role}). Ctrl-C signs it out."));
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
