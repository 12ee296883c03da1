//! `muster open`: opens the web interface of a controller in the browser.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;

use muster_api::Health;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_remote::contexts::{Contexts, LOCAL};
use muster_server::{Gateway, Listening};
use muster_stdx::{chain, percent_encode};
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
    let contexts = Contexts::read()?;
    let client = contexts.client(context.controller.as_deref(), &context.paths)?;
    let health = client.get::<Health>("the health", "/api/v1/health").await;
    let health = health.map_err(|error| Failure::new(chain(&error), error.hint(), ExitStatus::UNREACHABLE))?;
    let bound = Listening::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port.unwrap_or(0)))).await;
    let (listening, address) = bound
        .map_err(|error| Failure::new(chain(&error), "choose another `--port`, or omit it", ExitStatus::FAILED))?;
    let (gateway, code) = Gateway::new(client)?;
    // The page adds the context to the commands that it shows: another controller may have a cluster of the same name.
    let name = context.controller.as_deref().or(contexts.current.as_deref()).unwrap_or(LOCAL);
    let named = if contexts.known.is_empty() { String::new() } else { format!("context={}&", percent_encode(name)) };
    // Browsers send nothing after `#` to servers.
    let url = format!("http://{address}/#/{view}{named}code={}", code.expose());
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

/// Tries the commands in `BROWSER`, which are separated by colons and may have `%s` for the link. Returns whether one worked.
async fn start_browser(url: &str) -> bool {
    let chosen = std::env::var("BROWSER").unwrap_or_default();
    // Without a desktop, xdg-open would start a text browser.
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    for line in chosen.split(':').chain(has_desktop.then_some("xdg-open")) {
        let mut words = line.split_whitespace().map(|word| word.replace("%s", url));
        let Some(program) = words.next() else { continue };
        let mut command = tokio::process::Command::new(program);
        command.args(words).args((!line.contains("%s")).then_some(url));
        // In a process group of its own, so that Ctrl-C does not close the browser.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if command.status().await.is_ok_and(|status| status.success()) {
            return true;
        }
    }
    false
}
