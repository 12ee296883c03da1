//! `muster service`: shows and changes highly available services.

mod add;
mod logs;
mod show;

use std::collections::BTreeSet;

use muster_api::Permission;
use muster_cluster::audit::Order;
use muster_cluster::context::Context;
use muster_cluster::file;
use muster_cluster::open::EngineOptions;
use muster_cluster::run::services::ServiceClient;
use muster_cluster::select::wrong;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_failover::Move;
use muster_types::NodeSet;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Run programs that move to another node when theirs fails
///
/// A service runs on one node at a time. The nodes restart and move it by themselves, also while no controller is running.
/// Define services under `services` in the cluster file, or with `add`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster service add web --nodes @web --check-port 8000 -- python3 -m http.server\n  \
                        muster service status\n  muster service explain web      why it runs where it does\n  \
                        muster service move web web-2\n  muster service logs web"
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
    /// Show services, voters and the failover time; exits with 1 unless the services run or were stopped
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
    fn order(&self) -> Option<Order> {
        let action = match self {
            Self::Ls | Self::Status { .. } | Self::Explain(_) | Self::Logs(_) => return None,
            Self::Add(args) => {
                return Some(Order {
                    words: args.words.join(" "),
                    ..Order::from(format!("service add {}", args.name))
                });
            }
            Self::Move { name, node } => format!("service move {name} {node}"),
            Self::Stop(Named { name }) => format!("service stop {name}"),
            Self::Start(Named { name }) => format!("service start {name}"),
            Self::Rm(Named { name }) => format!("service rm {name}"),
            Self::Recover { voters } => format!("service recover {voters}"),
        };
        Some(action.into())
    }
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(8)),
    documents: &[show::DOCUMENTS, logs::DOCUMENTS],
    execution: |args| match args.verb.order() {
        Some(order) => Execution { order: Some(order), ..Execution::new(Route::Change(Permission::Operate)) },
        None => Execution::new(Route::Look(Permission::Read)),
    },
    run: Run::Command(|args, context| Box::pin(run(args.verb, context))),
};

async fn run(verb: Verb, context: &Context) -> Result<ExitStatus, Failure> {
    let opened = context.open(None).await?;
    let mut client = match &verb {
        Verb::Explain(Named { name }) => ServiceClient::look(&opened, Some(name), context).await?,
        verb if verb.order().is_none() => ServiceClient::look(&opened, None, context).await?,
        _ => {
            opened.engine("service", EngineOptions::default())?.engine.require_ownership(&opened.name).await?;
            ServiceClient::change(&opened, context).await?
        }
    };
    match verb {
        Verb::Ls => return show::list(&client, context),
        Verb::Status { name } => return show::status(&client, name.as_deref(), context),
        Verb::Explain(Named { name }) => return show::explain(&client, &name, context),
        Verb::Logs(args) => return logs::run(&args, &mut client, &opened, context).await,
        Verb::Add(args) => {
            let (compiled, definition) = (file::compile_saved(context).await?, args.definition()?);
            Box::pin(client.add(&compiled, &args.name, definition)).await?;
        }
        Verb::Move { name, node } => Box::pin(relocate(&mut client, name, node)).await?,
        Verb::Stop(Named { name }) => {
            client.edit(&name, |service, _| service.stopped = true).await?;
            client.wait_until_stopped().await?;
        }
        Verb::Start(Named { name }) => Box::pin(start(&mut client, name)).await?,
        Verb::Rm(Named { name }) => Box::pin(remove(&mut client, &name)).await?,
        Verb::Recover { voters } => {
            let set = NodeSet::parse(&voters).map_err(wrong)?;
            let names = set
                .names()
                .ok_or_else(|| Failure::usage("lost voters must be named", "write them as in head-[1-2]"))?;
            client.confirmed_off = names.into_iter().map(str::to_owned).collect();
            let compiled = file::compile_saved(context).await?;
            Box::pin(client.refresh(&compiled, &BTreeSet::new())).await?;
        }
    }
    if context.printer.is_text() { Ok(ExitStatus::DONE) } else { show::list(&client, context) }
}

async fn start(client: &mut ServiceClient<'_>, name: String) -> Result<(), Failure> {
    if client.service(&name)?.stopped || client.running(&name).is_none() {
        // With a new revision, nodes forget its failures.
        client.edit(&name, |service, serial| (service.stopped, service.revision) = (false, serial)).await?;
    }
    client.wait_until_running(&BTreeSet::from([name]), &BTreeSet::new()).await
}

async fn relocate(client: &mut ServiceClient<'_>, name: String, node: String) -> Result<(), Failure> {
    let explain = format!("`muster service explain {name}` lists the nodes that can run it");
    if !client.service(&name)?.allowed.contains(&node) {
        return Err(Failure::usage(format!("`{node}` is not among the nodes of service {name}"), explain));
    }
    client.edit(&name, |service, serial| service.moved = Some(Move { to: node.clone(), serial })).await?;
    client.wait_until_running(&BTreeSet::from([name.clone()]), &BTreeSet::new()).await?;
    if client.running(&name) == Some(node.as_str()) {
        return Ok(());
    }
    Err(Failure::new(format!("service {name} does not run on {node}"), explain, ExitStatus::FAILED))
}

async fn remove(client: &mut ServiceClient<'_>, name: &str) -> Result<(), Failure> {
    if client.service(name)?.from_file {
        let hint = format!("remove it there and run `muster up`, or stop it: `muster service stop {name}`");
        return Err(Failure::usage(format!("service {name} is defined in the cluster file"), hint));
    }
    let mut catalog = client.draft()?;
    catalog.services.remove(name);
    client.publish_checked(catalog).await?;
    client.wait_until_stopped().await
}
