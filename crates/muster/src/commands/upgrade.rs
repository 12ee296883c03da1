//! `muster upgrade`: updates the agents of a cluster to the version of this program.

use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::open::cluster_file;
use muster_console::context::CommandContext;
use muster_operations::upgrade::preview::{UpgradePreview, preview};
use muster_operations::upgrade::upgrade;
use muster_plan::Batch;
use muster_remote::upload::SentSecrets;

use crate::declaration::{Declaration, Execution, HostStep, Route, Run, Section};
use crate::options::DrainOptions;

/// Update the agents of a cluster to the version of this program
///
/// `muster up` does this by itself, so you need this command only to upgrade without any other change. One node goes first.
/// If its new agent fails, the former one runs again, and the other nodes stay unchanged. On hosts and in clouds, only the
/// agent restarts; sandbox nodes, containers and virtual machines are drained and restart with their data. Highly available
/// services move away before the agent of their node restarts. A controller that is reached by SSH gets this program first.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster upgrade --dry-run\n  muster upgrade\n  muster upgrade demo --batch 10%")]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// The cluster file; default: the one that was last applied, without later edits
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Restart this many nodes at a time, such as 2 or 10%
    #[arg(long, value_name = "NODES", default_value = "1")]
    batch: Batch,
    #[command(flatten)]
    draining: DrainOptions,
    /// Only list what would be upgraded, and the notes that concern it; without a name, for all clusters
    #[arg(long, conflicts_with = "file")]
    dry_run: bool,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(8)),
    documents: &[&[
        DocumentType::of::<muster_app::outcome::RunResult<'_>>("upgrade"),
        DocumentType::of::<UpgradePreview>("upgrade-dry-run"),
    ]],
    execution: |args| {
        let (route, host_step) = if args.dry_run {
            (Route::Look(Permission::Operate), HostStep::None)
        } else {
            (Route::Change(Permission::Operate), HostStep::Upgrade)
        };
        Execution { secrets: SentSecrets::all_if(args.file.is_some()), host_step, ..Execution::new(route) }
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if args.dry_run {
        let preview = Box::pin(preview(args.cluster.as_deref(), context)).await?;
        if context.printer.is_text() {
            context.printer.line(&preview.lines().join("\n"));
        } else {
            context.printer.json(&preview)?;
        }
        return Ok(ExitStatus::DONE);
    }

    let cluster = cluster_file::open_applied(context, args.cluster.as_deref(), args.file.as_deref()).await?;
    upgrade(&cluster, args.batch, args.draining.drain(), context).await
}
