//! `muster start`: starts the stopped nodes of a cluster.

use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_cluster::open::cluster_file;
use muster_engine::Extent;
use muster_operations::nodes;
use muster_remote::upload::SentSecrets;

use crate::declaration::{Declaration, Execution, Route, Run, Section, reported};
use crate::options::ApplyArgs;

/// Start the stopped nodes of a cluster and verify them; their data is kept, and nothing else is changed
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster start demo\n  muster start --json")]
pub(crate) struct Args {
    /// The cluster, by name or by file
    cluster: Option<String>,
    /// The cluster file; default: the one that was last applied, without later edits
    #[arg(short, long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    apply: ApplyArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(7)),
    documents: &[&[DocumentType::of::<muster_app::outcome::RunResult<'_>>("start")]],
    execution: |args| Execution {
        secrets: SentSecrets::all_if(args.file.is_some()),
        ..Execution::new(Route::Change(Permission::Operate))
    },
    run: Run::Command(|args, context| reported(perform(args, context))),
};

pub(crate) async fn perform(args: Args, context: &Context) -> Result<Option<RunEnd>, Failure> {
    let cluster = cluster_file::open_applied(context, args.cluster.as_deref(), args.file.as_deref()).await?;
    let extent = if args.file.is_some() { Extent::Edits } else { Extent::Nodes };
    nodes::start_all(&cluster, extent, args.apply.options(), context).await
}
