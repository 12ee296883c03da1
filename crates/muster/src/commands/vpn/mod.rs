//! `muster vpn`: shows the tunnels of a cluster, and lets machines and people in.

mod join;
mod peer;

use std::time::Duration;

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_console::values::parse_duration;
use muster_operations::vpn::status::{self, NodeTunnel};
use muster_operations::vpn::{invitations, no_vpn, people};
use muster_types::NodeName;

use crate::declaration::{Declaration, Execution, Input, Route, Run, Section, no_operation};

/// Show the private network, and let machines and people into it
///
/// `vpn: { hub: GROUP }` in the cluster file connects the nodes of all providers and sites by WireGuard.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster vpn status\n  \
                        muster vpn invite field-1                 print the command for a machine behind NAT\n  \
                        muster vpn peer add alice > alice.conf\n  muster vpn peer add alice-phone --person alice --qr\n  \
                        muster vpn peer rm alice")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show the path, last handshake, public address and SSH fingerprint of each node
    Status,
    /// Print the command by which a machine that you cannot reach becomes a node
    Invite {
        /// A node of a group with `provider: invited`
        node: NodeName,
        /// How long the command can be used
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_duration)]
        expires: Duration,
        /// Withdraw the invitation of this node
        #[arg(long, conflicts_with = "expires")]
        cancel: bool,
    },
    /// Make this machine a node, with the token of an invitation on standard input; needs root
    Join,
    /// Add, list and remove the profiles of people
    #[command(subcommand)]
    Peer(peer::Command),
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(12)),
    documents: &[status::DOCUMENTS, people::DOCUMENTS, invitations::DOCUMENTS, join::DOCUMENTS],
    execution: |args| {
        let order = match &args.command {
            Command::Join => return Execution { input: Input::Everything, ..Execution::new(Route::Here) },
            Command::Status => None,
            Command::Invite { node, cancel, .. } => {
                Some(format!("vpn invite {node}{}", if *cancel { " --cancel" } else { "" }))
            }
            Command::Peer(command) => command.order(),
        };
        let route = if order.is_some() { Route::Change(Permission::Operate) } else { Route::Look(Permission::Read) };
        Execution { order: order.map(Into::into), ..Execution::new(route) }
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    match args.command {
        Command::Status => Box::pin(show_status(context)).await?,
        Command::Invite { node, cancel: true, .. } => {
            let cancelled = Box::pin(invitations::cancel(&node, context)).await?;
            if printer.is_text() {
                printer.note(&format!("The invitation of {node} no longer works."));
            } else {
                printer.json(&cancelled)?;
            }
        }
        Command::Invite { node, expires, .. } => {
            let invited = Box::pin(invitations::invite(&node, expires, context)).await?;
            if printer.is_text() {
                let time = duration(expires.as_millis());
                printer
                    .note(&format!("Run this on the machine within {time}. It works once; keep it secret until then."));
                printer.line(&invited.command);
                printer.note(&format!("Then `muster up` sets it up as {node}, whose group needs `provider: invited`."));
            } else {
                printer.json(&invited)?;
            }
        }
        Command::Join => Box::pin(join::run(printer)).await?,
        Command::Peer(command) => Box::pin(peer::run(command, context)).await?,
    }
    Ok(ExitStatus::DONE)
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<people::People, Failure> {
    let Command::Peer(peer::Command::Rm { name }) = args.command else { return Err(no_operation()) };
    people::remove(&name, context).await
}

async fn show_status(context: &CommandContext) -> Result<(), Failure> {
    let (status, printer) = (status::status(context).await?, &context.printer);
    if !printer.is_text() {
        return printer.json(&status);
    }
    if status.range.is_none() {
        return Err(no_vpn());
    }
    let row = |node: &NodeTunnel| {
        let [public, fingerprint] =
            [&node.public_address, &node.ssh_fingerprint].map(|it| it.clone().unwrap_or_default());
        vec![node.name.to_string(), node.address.clone(), age(node.handshake_age_ms), public, fingerprint, node.path()]
    };
    let heads = ["NODE", "ADDRESS", "HANDSHAKE", "PUBLIC ADDRESS", "SSH FINGERPRINT", "PATH"];
    printer.line(&table(printer, &heads, status.nodes.iter().map(row)));
    if !status.people.is_empty() {
        printer.line(&format!("\n{}", peer::listing(printer, &status.people)));
    }
    Ok(())
}

fn age(milliseconds: Option<u64>) -> String {
    milliseconds.map(|milliseconds| format!("{} ago", duration(milliseconds.into()))).unwrap_or_default()
}
