//! `muster recipe connect`: gives `kubectl`, `helm` and `docker` on this machine access to a cluster while the command runs.

use std::ffi::OsString;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_operations::forward::{ClientAccess, ControlPlane, Orchestrator};
use muster_types::shell::quote;
use schemars::JsonSchema;
use serde::Serialize;

use super::forward::OpenPorts;
use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};
use crate::nested;

/// Get a kubeconfig or a Docker context for a cluster of the recipe `kubernetes` or `swarm`
///
/// They work while this command runs: until its COMMAND ends, or else until Ctrl-C. Each connection goes to a control node or
/// manager that works at that moment, with every provider and through a controller.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster recipe connect kubernetes -- kubectl get nodes\n  \
                        muster recipe connect swarm -- docker service ls\n  \
                        muster recipe connect kubernetes -- bash     a shell for kubectl and helm\n  \
                        muster recipe connect swarm                  print the setting for other terminals")]
pub(crate) struct Args {
    /// The recipe
    #[arg(value_enum)]
    recipe: Recipe,
    /// Run this with `KUBECONFIG` or `DOCKER_CONTEXT` set
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Connect standard input and output to the API
    #[arg(long, hide = true)]
    stdio: bool,
    /// Only print the kubeconfig for this local port; for `swarm`, the name of the cluster
    #[arg(long, hide = true, value_name = "PORT", conflicts_with = "stdio")]
    describe: Option<u16>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Recipe {
    Kubernetes,
    Swarm,
}

/// The environment variable that selects the connection; printed when it is open.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ClientSetting {
    version: Version,
    /// `KUBECONFIG` or `DOCKER_CONTEXT`.
    variable: &'static str,
    value: String,
}

documents! {
    const DOCUMENTS:
    "recipe-connect" => ClientSetting,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("recipe", 1, "connect")),
    documents: &[DOCUMENTS],
    execution,
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

impl Recipe {
    fn orchestrator(self) -> Orchestrator {
        match self {
            Self::Kubernetes => Orchestrator::Kubernetes,
            Self::Swarm => Orchestrator::Swarm,
        }
    }
}

fn execution(args: &Args) -> Execution {
    if !args.stdio && args.describe.is_none() {
        return Execution::new(Route::Here);
    }
    let (action, arguments) = ("recipe connect".to_owned(), args.recipe.orchestrator().recipe().to_owned());
    let order = Some(AuditedCommand { nodes: None, action, arguments });
    let input = if args.stdio { Input::Everything } else { Input::Answers };
    Execution { input, ends_with_reader: true, order, ..Execution::new(Route::Look(Permission::Operate)) }
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.stdio || args.describe.is_some() {
        Box::pin(at_the_cluster(&args, context)).await?;
        return Ok(ExitStatus::DONE);
    }

    let mut open = OpenPorts::new(context)?;
    let access = ClientAccess::open(args.recipe.orchestrator(), &open.ports, &nested::program(context)?).await?;
    if let Some((client, arguments)) = args.command.split_first() {
        // Ctrl-C reaches the client itself, which may continue, as a shell does.
        return tokio::select! {
            // The first of these ends the command.
            status = access.run(client, arguments) => status,
            () = open.terminated() => Ok(ExitStatus::FAILED),
        };
    }

    let setting = ClientSetting { version: VERSION, variable: access.variable, value: access.value.clone() };
    if context.printer.is_text() {
        context.printer.note("Connected until Ctrl-C. In another terminal, run:");
        context.printer.line(&format!("export {}={}", setting.variable, quote(&setting.value)));
    } else {
        context.printer.json_line(&setting)?;
    }
    open.serve().await
}

async fn at_the_cluster(args: &Args, context: &CommandContext) -> Result<(), Failure> {
    let found = Box::pin(ControlPlane::find(args.recipe.orchestrator(), context)).await?;
    match args.describe {
        Some(port) => context.printer.raw(&found.describe(port).await?),
        None => Box::pin(found.connect(tokio::io::stdin(), tokio::io::stdout())).await?,
    }
    Ok(())
}
