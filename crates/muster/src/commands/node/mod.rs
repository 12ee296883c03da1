//! `muster node`: operations on single nodes, while the others keep running.

mod away;
mod kept;
mod silence;
mod snapshot;
mod update;

use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_engine::NodeOperation;
use muster_operations::nodes::{NodeChange, Selection};
use muster_remote::upload::SentSecrets;

use crate::declaration::{Declaration, Execution, HostStep, Route, Run, Section, no_operation, reported};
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
    Reboot {
        #[command(flatten)]
        args: NodeOperationArgs,
        /// Do not wait: each node takes no new jobs, and reboots itself when its last one has ended
        #[arg(long, conflicts_with_all = ["drain_timeout", "batch"])]
        when_idle: bool,
    },
    Update(update::Args),
    /// Start stopped nodes; their data is kept
    Start(Worked),
    /// Give nodes a new machine with the same name
    Replace(Worked),
    /// Remove exactly these nodes; reduces the node count of their group
    Rm(Worked),
    Snapshot(snapshot::Args),
    Kept(kept::Args),
    Silence(silence::Args),
    Away(away::Away),
    Back(away::Back),
    /// Accept data that was moved to another disk, and apply the file to its nodes
    AcceptData(Worked),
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
    section: Some(Section::Daily(9)),
    documents: &[
        away::DOCUMENTS,
        kept::DOCUMENTS,
        silence::DOCUMENTS,
        snapshot::DOCUMENTS,
        update::DOCUMENTS,
        &[
            DocumentType::of::<muster_app::outcome::RunResult<'_>>("node-accept-data"),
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
    execution: |args| Execution {
        secrets: SentSecrets::All,
        host_step: match args.verb {
            Verb::Reboot { .. } | Verb::Update(_) => HostStep::AwaitRestart,
            _ => HostStep::None,
        },
        ..Execution::new(Route::Change(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match args.verb {
        Verb::Update(args) => Box::pin(update::run(args, context)).await,
        Verb::Away(args) => Box::pin(away::mark(args, context)).await,
        Verb::Back(args) => Box::pin(away::unmark(args, context)).await,
        Verb::Silence(args) => Box::pin(silence::run(args, context)).await,
        Verb::Kept(args) => Box::pin(kept::run(args, context)).await,
        Verb::Snapshot(args) => Box::pin(snapshot::run(args, context)).await,
        _ => reported(perform(args, context)).await,
    }
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<Option<RunEnd>, Failure> {
    match args.verb {
        Verb::Drain(args) => args.operate(NodeOperation::Drain, context).await,
        Verb::Resume(chosen) => {
            let args = NodeOperationArgs { chosen, manner: OperationOptions::default() };
            args.operate(NodeOperation::Resume, context).await
        }
        Verb::Stop(args) => args.operate(NodeOperation::Stop, context).await,
        Verb::Reboot { args, when_idle: true } => args.operate(NodeOperation::RebootWhenIdle, context).await,
        Verb::Reboot { args, .. } => args.operate(NodeOperation::Reboot, context).await,
        Verb::Update(args) => Box::pin(update::perform(args, context)).await.map(Some),
        Verb::Start(args) => args.change(NodeChange::Start, context).await,
        Verb::Replace(args) => args.change(NodeChange::Replace, context).await,
        Verb::AcceptData(args) => args.change(NodeChange::AcceptData, context).await,
        Verb::Rm(args) => args.change(NodeChange::Remove, context).await,
        Verb::Snapshot(_) | Verb::Kept(_) | Verb::Silence(_) | Verb::Away(_) | Verb::Back(_) => Err(no_operation()),
    }
}

impl NodeOperationArgs {
    async fn operate(self, kind: NodeOperation, context: &Context) -> Result<Option<RunEnd>, Failure> {
        self.chosen.selection().operate(kind, self.manner.draining.drain(), self.manner.batch, context).await.map(Some)
    }
}

impl Worked {
    async fn change(self, change: NodeChange, context: &Context) -> Result<Option<RunEnd>, Failure> {
        self.chosen.selection().change(change, self.apply.options(), context).await
    }
}

impl Chosen {
    fn selection(&self) -> Selection<'_> {
        Selection { nodes: &self.nodes, file: self.file.as_deref() }
    }
}
