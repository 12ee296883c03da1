//! `muster service`: shows and changes highly available services.

mod add;
mod logs;
mod show;

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_operations::services::{self, ServiceChange, ServiceList};

use crate::declaration::{Declaration, Execution, Route, Run, Section, no_operation};

/// Run programs that move to another node when theirs fails
///
/// A service runs on one node at a time. The nodes restart and move it by themselves, also while no controller is running.
/// Define services under `services` in the cluster file, or with `add`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster service add web --nodes @web --check-port 8000 -- python3 -m http.server\n  \
                        muster service status\n  muster service explain web      why it runs where it does\n  \
                        muster service move web web-2\n  muster service restart web\n  muster service maintenance web on\n  \
                        muster service logs web"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Add(Box<add::Args>),
    /// List the services and their nodes
    Ls,
    /// Show services, voters and the failover time; exits with 1 if a service runs nowhere or twice
    Status {
        /// Only this service, which must be running
        name: Option<String>,
    },
    /// Show why a service runs where it does, and which nodes could run it
    Explain(Named),
    Logs(logs::Args),
    /// Move a service to another node, together with those that run with it
    Move {
        /// The service
        name: String,
        /// Its new node
        node: String,
    },
    /// Stop a service until it is started again
    Stop(Named),
    /// Start a service that was stopped or has failed
    Start(Named),
    /// Stop a service and start it again, with those that need it on its node; copies restart one after the other
    Restart(Named),
    /// Leave a service and those that run with it alone: no checks, no restarts, no failover
    Maintenance {
        /// The service
        name: String,
        /// Whether the maintenance begins or ends
        #[arg(value_parser = ["on", "off"])]
        mode: String,
    },
    /// Power off nodes on which a service may still be active, so that it can start elsewhere
    Fence {
        /// Nodes: db-1, db-[1-2]
        nodes: String,
        /// Only tell the voters that you have switched them off; if one is still running, a service can run twice
        #[arg(long)]
        already_off: bool,
    },
    /// Stop and remove a service that was added by command
    Rm(Named),
    /// Appoint new voters for those that are off for ever, if the provider cannot confirm that
    ///
    /// If one of them is still running, or starts again with its disk, services can run twice.
    Recover {
        /// The names of the lost voters: head-[1-2]
        voters: String,
    },
}

#[derive(Debug, clap::Args)]
struct Named {
    /// The service
    name: String,
}

impl Verb {
    /// The entry for the audit log; `None` if it changes nothing.
    fn order(&self) -> Option<AuditedCommand> {
        let action = match self {
            Self::Ls | Self::Status { .. } | Self::Explain(_) | Self::Logs(_) => return None,
            Self::Add(args) => {
                return Some(AuditedCommand {
                    arguments: args.words.join(" "),
                    ..AuditedCommand::from(format!("service add {}", args.name))
                });
            }
            Self::Move { name, node } => format!("service move {name} {node}"),
            Self::Stop(Named { name }) => format!("service stop {name}"),
            Self::Start(Named { name }) => format!("service start {name}"),
            Self::Restart(Named { name }) => format!("service restart {name}"),
            Self::Maintenance { name, mode } => format!("service maintenance {name} {mode}"),
            Self::Fence { nodes, already_off: true } => format!("service fence {nodes} --already-off"),
            Self::Fence { nodes, .. } => format!("service fence {nodes}"),
            Self::Rm(Named { name }) => format!("service rm {name}"),
            Self::Recover { voters } => format!("service recover {voters}"),
        };
        Some(action.into())
    }
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(8)),
    documents: &[services::DOCUMENTS, logs::DOCUMENTS],
    execution: |args| match args.verb.order() {
        Some(order) => Execution { order: Some(order), ..Execution::new(Route::Change(Permission::Operate)) },
        None => Execution::new(Route::Look(Permission::Read)),
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match &args.verb {
        Verb::Status { name } => show::status(name.as_deref(), context).await,
        Verb::Explain(Named { name }) => show::explain(name, context).await,
        Verb::Logs(args) => logs::run(args, context).await,
        verb => {
            let is_listing = matches!(verb, Verb::Ls);
            let list = Box::pin(perform(args, context)).await?;
            if is_listing || !context.printer.is_text() {
                show::list(&list, context)?;
            }
            Ok(ExitStatus::DONE)
        }
    }
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<ServiceList, Failure> {
    let change = match args.verb {
        Verb::Status { .. } | Verb::Logs(_) => return Err(no_operation()),
        Verb::Ls => return services::list(context).await,
        Verb::Explain(Named { name }) => return Ok(services::explain(&name, context).await?.list),
        Verb::Fence { nodes, already_off: false } => return services::fence(&nodes, context).await,
        Verb::Fence { nodes, already_off: true } => ServiceChange::ConfirmOff { nodes },
        Verb::Add(args) => ServiceChange::Add { definition: Box::new(args.definition()?), name: args.name },
        Verb::Move { name, node } => ServiceChange::Move { name, node },
        Verb::Stop(Named { name }) => ServiceChange::Stop { name },
        Verb::Start(Named { name }) => ServiceChange::Start { name },
        Verb::Restart(Named { name }) => ServiceChange::Restart { name },
        Verb::Rm(Named { name }) => ServiceChange::Remove { name },
        Verb::Maintenance { name, mode } => ServiceChange::Maintenance { name, is_on: mode == "on" },
        Verb::Recover { voters } => ServiceChange::Recover { voters },
    };
    services::change(change, context).await
}
