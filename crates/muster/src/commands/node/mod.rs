//! `muster node`: operations on single nodes, while the others keep running.

mod snapshot;
mod update;

use std::collections::BTreeSet;
use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::file::{self, ClusterFile};
use muster_cluster::hosts;
use muster_cluster::run::apply::{ApplyRequest, apply};
use muster_cluster::run::node_operations::{OperationRequest, operate};
use muster_cluster::run::scale::{RemovalOrder, Wanted};
use muster_cluster::select::{choose, wrong};
use muster_console::context::CommandContext;
use muster_engine::{Extent, NodeOperation};
use muster_plan::Policy;
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName, NodeSet, split_cluster};

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::{ApplyArgs, OperationOptions};

/// Operate on single nodes: drain, resume, stop, start, reboot, update, replace or remove them
///
/// Nodes whose files refer to a changed node are reconfigured; other nodes are not touched.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster node drain compute-3            finish running jobs, start no new ones\n  \
                        muster node resume compute-3\n  muster node reboot @web --batch 1      one at a time\n  \
                        muster node update '*'                 packages and kernel, one node at a time\n  \
                        muster node replace web-2 --yes        new machine with the same name\n  \
                        muster node snapshot create @db clean  save the disks of virtual machines\n  \
                  muster node rm slurm:compute-2         the group then has one node fewer"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Finish running jobs on nodes and start no new ones, until they are resumed
    Drain(NodeOperationArgs),
    /// Put drained nodes back into service
    Resume(Chosen),
    /// Drain nodes and power them off; their data is kept
    Stop(NodeOperationArgs),
    /// Drain nodes, reboot them, check them and put them back into service
    Reboot(NodeOperationArgs),
    Update(update::Args),
    /// Start stopped nodes; their data is kept
    Start(Worked),
    /// Give nodes a new machine with the same name
    Replace(Worked),
    /// Remove exactly these nodes; reduces the node count of their group
    Rm(Worked),
    Snapshot(snapshot::Args),
}

#[derive(Debug, clap::Args)]
struct Chosen {
    /// Nodes: web-1, web-[1-3,7], @group, '*', separated by commas; CLUSTER:NODES for another cluster
    nodes: String,
    /// The cluster file; default: the one that was last applied, and for `replace` and `rm` the current one
    #[arg(short, long)]
    file: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct NodeOperationArgs {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    manner: OperationOptions,
}

#[derive(Debug, clap::Args)]
struct Worked {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    apply: ApplyArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(5)),
    documents: &[
        snapshot::DOCUMENTS,
        update::DOCUMENTS,
        &[
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-drain"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-reboot"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-replace"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-resume"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-rm"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-snapshot-restore"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-start"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-stop"),
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-update"),
        ],
    ],
    execution: |_| Execution { needs_secrets: true, ..Execution::new(Route::Change(Permission::Operate)) },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match args.verb {
        Verb::Drain(arguments) => run_operation(NodeOperation::Drain, arguments, context).await,
        Verb::Resume(chosen) => {
            run_operation(
                NodeOperation::Resume,
                NodeOperationArgs { chosen, manner: OperationOptions::default() },
                context,
            )
            .await
        }
        Verb::Stop(arguments) => run_operation(NodeOperation::Stop, arguments, context).await,
        Verb::Reboot(arguments) => run_operation(NodeOperation::Reboot, arguments, context).await,
        Verb::Update(args) => Box::pin(update::run(args, context)).await,
        Verb::Start(worked) => run_plan("start", worked, context).await,
        Verb::Replace(worked) => run_plan("replace", worked, context).await,
        Verb::Snapshot(args) => snapshot::run(args, context).await,
        Verb::Rm(worked) => run_plan("rm", worked, context).await,
    }
}

async fn run_operation(
    kind: NodeOperation,
    arguments: NodeOperationArgs,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let NodeOperationArgs { chosen, manner } = arguments;
    let (cluster, nodes) = chosen.open(Extent::Nodes, context).await?;
    let nodes = nodes.into_iter().map(|node| node.name).collect();
    let again = format!("muster node {} {}", kind.as_str(), chosen.nodes);
    let request = OperationRequest { kind, nodes, again, drain: manner.draining.drain(), batch: manner.batch };
    operate(request, &cluster, context).await
}

async fn run_plan(verb: &'static str, worked: Worked, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let extent = if verb == "start" && worked.chosen.file.is_none() { Extent::Nodes } else { Extent::Edits };
    let (mut cluster, nodes) = worked.chosen.open(extent, context).await?;
    let names: BTreeSet<NodeName> = nodes.iter().map(|node| node.name.clone()).collect();
    let mut policy = Policy { only: Some(names.clone()), ..Policy::default() };
    let (mut scale, mut victims) = (Vec::new(), RemovalOrder::Highest);
    match verb {
        // Keeps the data, even if the file has changed since: `up` reports what would require a new machine.
        "start" => policy.spare = true,
        "replace" => policy.replace.clone_from(&names),
        "rm" => {
            scale = Wanted::without(nodes.iter().map(|node| &node.group));
            victims = RemovalOrder::Named(names);
        }
        _ => {}
    }
    hosts::replace(&policy.replace, &mut cluster.compiled, &cluster.opened, context).await?;
    let again = format!("muster node {verb} {}", worked.chosen.nodes);
    let request =
        ApplyRequest { policy, scale, victims, ..ApplyRequest::new("node", again, extent, worked.apply.options()) };
    apply(request, &cluster, context).await
}

impl Chosen {
    async fn open(&self, extent: Extent, context: &CommandContext) -> Result<(ClusterFile, Vec<NodeRecord>), Failure> {
        let (cluster, expression) = split_cluster(&self.nodes).map_err(wrong)?;
        // Reports a syntax error before anything else is read.
        NodeSet::parse(expression).map_err(wrong)?;
        let (name, file) = (cluster.as_ref().map(ClusterName::as_str), self.file.as_deref());
        let cluster = match extent {
            Extent::Nodes => file::open_applied(context, name, file).await?,
            Extent::Edits | Extent::Everything => file::open(context, name, file).await?,
        };
        let nodes = choose(expression, &cluster.opened).await?;
        Ok((cluster, nodes))
    }
}
