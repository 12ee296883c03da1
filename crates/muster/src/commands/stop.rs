//! `muster stop`: powers off all nodes of a cluster.

use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_cluster::open::cluster_file;
use muster_operations::nodes;
use muster_remote::upload::SentSecrets;

use crate::declaration::{Declaration, Execution, Route, Run, Section, reported};
use crate::options::DrainOptions;

/// Power off all nodes of a cluster; their data is kept, and `muster start` starts them again
///
/// Nodes are drained first if their recipes support it. Nodes that others need are stopped last.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster stop demo\n  muster stop --no-drain        without waiting for running jobs"
)]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// The cluster file; default: the one that was last applied, without later edits
    #[arg(short, long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    draining: DrainOptions,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(6)),
    documents: &[&[DocumentType::of::<muster_app::outcome::RunResult<'_>>("stop")]],
    execution: |args| Execution {
        secrets: SentSecrets::all_if(args.file.is_some()),
        ..Execution::new(Route::Change(Permission::Operate))
    },
    run: Run::Command(|args, context| reported(perform(args, context))),
};

pub(crate) async fn perform(args: Args, context: &Context) -> Result<Option<RunEnd>, Failure> {
    let cluster = cluster_file::open_applied(context, args.cluster.as_deref(), args.file.as_deref()).await?;
    nodes::stop_all(&cluster, args.draining.drain(), context).await.map(Some)
}
