//! `muster serve-operations`: serves clusters and operations to one program. Hidden; started by the Python package.

use std::path::PathBuf;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use tokio_util::sync::CancellationToken;

use crate::declaration::{Declaration, Execution, Route, Run};
use crate::operation::examine;

/// Serves the API for clusters and operations at a socket, until its standard input ends
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {
    /// The path of the socket; it is printed when that accepts connections
    socket: PathBuf,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let until = CancellationToken::new();
    let client_has_gone = until.clone().drop_guard();
    std::thread::Builder::new().spawn(move || {
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).ok();
        drop(client_has_gone);
    })?;
    let on_ready = || context.printer.line(&args.socket.to_string_lossy());
    muster_controller::serve_operations(&args.socket, examine, on_ready, until, context).await?;
    Ok(ExitStatus::DONE)
}
