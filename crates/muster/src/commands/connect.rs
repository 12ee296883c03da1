//! `muster recipe connect`: gives `kubectl`, `helm` and `docker` on this machine access to a cluster while the command runs.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_operations::forward::{ControlPlane, Destination, Orchestrator};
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

/// A context of the user's `docker`, which is removed with this.
struct DockerContext(String);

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
    fn name(self) -> &'static str {
        match self {
            Self::Kubernetes => "kubernetes",
            Self::Swarm => "swarm",
        }
    }
}

fn execution(args: &Args) -> Execution {
    if !args.stdio && args.describe.is_none() {
        return Execution::new(Route::Here);
    }
    let (action, arguments) = ("recipe connect".to_owned(), args.recipe.name().to_owned());
    let order = Some(AuditedCommand { nodes: None, action, arguments });
    let input = if args.stdio { Input::Everything } else { Input::Answers };
    Execution { input, ends_with_reader: true, order, ..Execution::new(Route::Look(Permission::Operate)) }
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.stdio || args.describe.is_some() {
        Box::pin(at_the_cluster(&args, context)).await?;
        return Ok(ExitStatus::DONE);
    }
    let (mut open, name) = (OpenPorts::new(context)?, args.recipe.name());
    let folder =
        tempfile::Builder::new().prefix("muster-").permissions(std::fs::Permissions::from_mode(0o700)).tempdir()?;
    let program = [nested::program(context)?, ["connect", name, "--stdio"].map(str::to_owned).into()].concat();
    let describe = async |port: u16| nested::output(&["connect", name, &format!("--describe={port}")], context).await;
    let (variable, value, _docker) = match args.recipe {
        Recipe::Kubernetes => {
            let port = open.ports.open(0, Destination::Program(program)).await?.port();
            let file = folder.path().join("kubeconfig");
            muster_stdx::write_atomic(&file, describe(port).await?.as_bytes(), 0o600)?;
            ("KUBECONFIG", file.display().to_string(), None)
        }
        Recipe::Swarm => {
            // Web pages cannot reach a Unix socket.
            let (socket, cluster) = (folder.path().join("docker.sock"), describe(0).await?);
            open.ports.open_socket(&socket, program)?;
            let docker = DockerContext::create(&cluster, &socket)?;
            ("DOCKER_CONTEXT", docker.0.clone(), Some(docker))
        }
    };
    let setting = ClientSetting { version: VERSION, variable, value };
    if !args.command.is_empty() {
        return run_client(&args.command, &setting, &mut open).await;
    }
    if context.printer.is_text() {
        context.printer.note("Connected until Ctrl-C. In another terminal, run:");
        context.printer.line(&format!("export {variable}={}", quote(&setting.value)));
    } else {
        context.printer.json_line(&setting)?;
    }
    open.serve().await
}

async fn at_the_cluster(args: &Args, context: &CommandContext) -> Result<(), Failure> {
    let orchestrator = match args.recipe {
        Recipe::Kubernetes => Orchestrator::Kubernetes,
        Recipe::Swarm => Orchestrator::Swarm,
    };
    let found = Box::pin(ControlPlane::find(orchestrator, context)).await?;
    match (args.describe, args.recipe) {
        (Some(port), Recipe::Kubernetes) => context.printer.raw(&found.kubeconfig(port).await?),
        (Some(_), Recipe::Swarm) => context.printer.raw(found.cluster().as_str().as_bytes()),
        (None, _) => Box::pin(found.connect(tokio::io::stdin(), tokio::io::stdout())).await?,
    }
    Ok(())
}

/// Ctrl-C reaches the client itself, which may continue, as a shell does.
async fn run_client(words: &[OsString], setting: &ClientSetting, open: &mut OpenPorts) -> Result<ExitStatus, Failure> {
    let mut command = tokio::process::Command::new(&words[0]);
    command.args(&words[1..]).env(setting.variable, &setting.value).kill_on_drop(true);
    if setting.variable == "DOCKER_CONTEXT" {
        // It would take precedence.
        command.env_remove("DOCKER_HOST");
    }
    tokio::select! {
        // The first of these ends the command.
        status = command.status() => {
            let status = status.map_err(|error| not_started(&words[0].to_string_lossy(), &error))?;
            Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitStatus::FAILED, ExitStatus))
        }
        () = open.terminated() => Ok(ExitStatus::FAILED),
    }
}

impl DockerContext {
    /// Its name is new, so that no context of the user or of another connection is changed.
    fn create(cluster: &str, socket: &Path) -> Result<Self, Failure> {
        let name = format!("muster-{cluster}-{}", std::process::id());
        let mut command = Command::new("docker");
        command.args(["context", "create", &name, &format!("--docker=host=unix://{}", socket.display())]);
        let ended = command.stdin(Stdio::null()).output().map_err(|error| not_started("docker", &error))?;
        if ended.status.success() {
            return Ok(Self(name));
        }
        let message = format!("cannot create the Docker context: {}", String::from_utf8_lossy(&ended.stderr).trim());
        Err(Failure::new(message, "check that `docker context ls` works", ExitStatus::FAILED))
    }
}

impl Drop for DockerContext {
    fn drop(&mut self) {
        // A context that is left leads nowhere.
        Command::new("docker").args(["context", "rm", "--force", &self.0]).stdin(Stdio::null()).output().ok();
    }
}

fn not_started(program: &str, error: &std::io::Error) -> Failure {
    Failure::new(format!("cannot start {program}: {error}"), "install it on this machine", ExitStatus::FAILED)
}
