//! `muster up`: creates a cluster, or updates it to match its file.

use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_operations::lifecycle::up::{Source, up};
use muster_plan::Batch;
use muster_remote::upload::SentSecrets;

use crate::declaration::{Declaration, Execution, HostStep, Route, Run, Section, reported};
use crate::options::{ApplyArgs, FileOption, ReadingArgs, RestoreArgs};

/// Create a cluster, or update it to match its file: create, start, join, configure and verify its nodes
///
/// After a failure or interruption, run it again: it resumes where it stopped. It asks for confirmation before it replaces
/// or removes nodes, removes services, changes the firewall of existing machines, or shortens the expiry.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster up examples/quickstart.yaml\n  muster up cluster.yaml --yes          replace and remove without confirmation\n  \
                        muster up --jsonl cluster.yaml        print events as JSON\n  \
                        muster up --limit '!web-3'            leave a broken node out\n  \
                        muster up --restore files-1           bring its data back from the backup\n  \
                  muster up --batch 10%                 roll out a change to a tenth of the nodes at a time"
)]
pub(crate) struct Args {
    /// The cluster file, - for standard input, or FILE.plan from `muster plan -o`; default: cluster.yaml or cluster.yml in this folder, or the
    /// file that the cluster was created from
    file: Option<PathBuf>,
    #[command(flatten)]
    file_option: FileOption,
    /// Use the copy of the cluster's file and the secrets of the last `up`, without later edits
    #[arg(long, conflicts_with_all = ["file", "file_option", "ReadingArgs"])]
    saved: bool,
    #[command(flatten)]
    pub(crate) reading: ReadingArgs,
    /// Replace the machines of these nodes, whatever their state: web-1, web-[1-3], @group
    #[arg(long, value_name = "NODES")]
    replace: Option<String>,
    /// Change only these nodes, such as web-1, @web or '!web-3'; removed access still ends on all
    #[arg(long, value_name = "NODES")]
    limit: Option<String>,
    #[command(flatten)]
    backups: RestoreArgs,
    /// Change this many existing nodes at a time, such as 2 or 10%, and stop at the first failure
    #[arg(long, value_name = "NODES")]
    batch: Option<Batch>,
    #[command(flatten)]
    apply: ApplyArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(3)),
    documents: &[&[
        DocumentType::of::<muster_app::outcome::RunResult<'_>>("up"),
        DocumentType::of::<muster_api::Event>("up-line"),
    ]],
    execution: |args| Execution {
        reading: args.reading.options(),
        secrets: SentSecrets::All,
        host_step: HostStep::IntroduceHosts,
        ..Execution::new(Route::Change(Permission::Operate))
    },
    run: Run::Command(|args, context| reported(perform(args, context))),
};

pub(crate) async fn perform(args: Args, context: &Context) -> Result<Option<RunEnd>, Failure> {
    let source = Source {
        file: args.file_option.or(args.file.as_deref()),
        is_saved: args.saved,
        reading: args.reading.options(),
        replace: args.replace.as_deref(),
        limit: args.limit.as_deref(),
        backups: args.backups.options(),
    };
    up(source, args.batch, args.apply.options(), context).await
}
