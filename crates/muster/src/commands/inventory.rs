//! `muster node inventory`: prints the nodes of a cluster for Ansible or for `ssh`.

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_operations::ansible::inventory::{Connection, Inventory};

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::nested;

/// Print the nodes as an inventory of Ansible, or as a configuration of ssh
///
/// Existing hosts are listed with their log-in. Other nodes are reached with `muster forward`, and need your key in their file.
/// `muster play` needs neither.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster node inventory\n  \
                        muster node inventory --format static > hosts.json && ansible -i hosts.json web -m ping\n  \
                        muster node inventory @web --format ssh > ssh.config && ssh -F ssh.config web-1")]
pub(crate) struct Args {
    /// Nodes: web-1, web-[1-3,7], @group, '*', separated by commas; CLUSTER:NODES for another cluster
    #[arg(default_value = "*")]
    nodes: String,
    /// What to print
    #[arg(long, value_enum, default_value_t = Format::Dynamic)]
    format: Format,
    /// No effect; Ansible passes it to inventory scripts
    #[arg(long, hide = true)]
    list: bool,
    /// Print what the other formats are made from
    #[arg(long, hide = true)]
    source: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Format {
    /// The JSON of Ansible's inventory scripts
    Dynamic,
    /// JSON that Ansible reads from a file
    Static,
    /// A configuration for `ssh -F`
    Ssh,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("node", 3, "inventory")),
    documents: &[],
    // Variables may be confidential.
    execution: |args| Execution::new(if args.source { Route::Look(Permission::Operate) } else { Route::Here }),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

/// From the controller, if there is one.
pub(super) async fn read(nodes: &str, context: &CommandContext) -> Result<Inventory, Failure> {
    let text = nested::program(context)?.output(&["node", "inventory", "--source", "--", nodes]).await?;
    Ok(serde_json::from_str(&text).map_err(anyhow::Error::from)?)
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.source {
        let inventory = Inventory::read(&args.nodes, context).await?;
        context.printer.raw(&serde_json::to_vec(&inventory).map_err(anyhow::Error::from)?);
        return Ok(ExitStatus::DONE);
    }
    let (inventory, program) = (read(&args.nodes, context).await?, nested::program(context)?.words);
    let nodes: Vec<_> = inventory.nodes.iter().filter(|host| host.is_selected).collect();
    context.printer.line(&match args.format {
        Format::Dynamic => format!("{:#}", inventory.dynamic(&nodes, Connection::Ssh(&program))),
        Format::Static => inventory.file(&nodes, Connection::Ssh(&program)),
        Format::Ssh => inventory.ssh_config(&nodes, &program).trim_end().to_owned(),
    });
    Ok(ExitStatus::DONE)
}
