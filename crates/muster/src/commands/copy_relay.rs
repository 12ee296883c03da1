//! `muster copy-relay`: starts a receiver on each node of a copy, and connects them with its standard input and output. It runs on
//! the controller if only that reaches the nodes.

use std::sync::Arc;

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_copy::relay_server;

use crate::declaration::{Declaration, Execution, Input, Route, Run};

/// Connects a copy with its nodes
#[derive(Debug, clap::Args)]
#[command(hide = true)]
pub(crate) struct Args {
    /// Read the files of one node
    #[arg(long)]
    send: bool,
    /// The nodes
    nodes: String,
    /// The path on the nodes, for the audit log
    #[arg(allow_hyphen_values = true)]
    path: String,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: None,
    documents: &[],
    execution: |args| Execution {
        input: Input::Everything,
        ends_with_reader: true,
        order: Some(AuditedCommand {
            nodes: Some(args.nodes.clone()),
            action: format!("copy {}{}", if args.send { "from " } else { "" }, args.nodes),
            arguments: args.path.clone(),
        }),
        ..Execution::new(Route::Look(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = context.printer.clone();
    relay_server::run(&args.nodes, args.send, Arc::new(move |bytes| printer.raw(bytes)), context).await
}
