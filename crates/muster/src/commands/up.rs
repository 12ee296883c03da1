//! `muster up`: creates a cluster, or updates it to match its file.

use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::file::{self, ClusterFile};
use muster_cluster::hosts;
use muster_cluster::open::Opened;
use muster_cluster::run::apply::{ApplyRequest, apply};
use muster_cluster::run::plan_file::PlanFile;
use muster_cluster::select::choose;
use muster_console::context::CommandContext;
use muster_engine::Extent;
use muster_plan::{Batch, Policy};

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::options::{ApplyArgs, FileOption, ReadingArgs};

/// Create a cluster, or update it to match its file: create, start, join, configure and verify its nodes
///
/// After a failure or interruption, run it again: it resumes where it stopped. It asks for confirmation before it replaces
/// or removes nodes, removes services, changes the firewall of existing machines, or shortens the expiry.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster up examples/quickstart.yaml\n  muster up cluster.yaml --yes          replace and remove without confirmation\n  \
                        muster up --jsonl cluster.yaml        print events as JSON\n  \
                        muster up --batch 10%                 roll out a change to a tenth of the nodes at a time"
)]
pub(crate) struct Args {
    /// The cluster file, - for standard input, or FILE.plan from `muster plan -o`; default: cluster.yaml in this folder, or the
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
    /// Change this many existing nodes at a time, such as 2 or 10%, and stop at the first failure
    #[arg(long, value_name = "NODES")]
    batch: Option<Batch>,
    #[command(flatten)]
    apply: ApplyArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Build(3)),
    documents: &[&[
        DocumentType::of::<muster_app::outcome::RunResult<'_>>("up"),
        DocumentType::of::<muster_api::Event>("up-line"),
    ]],
    execution: |args| Execution {
        reading: args.reading.options(),
        needs_secrets: true,
        ..Execution::new(Route::Change(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let kept = args
        .file_option
        .or(args.file.as_deref())
        .map(|file| PlanFile::read(file, context.reach.as_ref()))
        .transpose()?
        .flatten();
    if kept.is_some() && (args.reading.options().is_given() || args.replace.is_some()) {
        let hint = "create another plan with them: `muster plan --replace NODES -o FILE.plan`";
        let message = "`--provider`, `--node-definitions`, `--image`, `--name`, `--profile` and `--replace` cannot be combined with a saved plan";
        return Err(Failure::usage(message, hint));
    }
    let (file, reading) = match &kept {
        Some(kept) => (Some(kept.file.as_path()), kept.reading()),
        None => (args.file_option.or(args.file.as_deref()), args.reading.options()),
    };
    let (mut compiled, opened, again) = if args.saved {
        let mut compiled = file::compile_saved(context).await?;
        let opened = context.with_saved_secrets().reopen(&mut compiled).await?;
        let again = format!("muster up --saved -c {}", opened.name);
        (compiled, opened, again)
    } else {
        let mut compiled = file::compile(context, file, &reading).await?;
        let again = format!(
            "muster up {}",
            args.file_option.or(args.file.as_deref()).map_or(compiled.path.clone(), |file| file.display().to_string())
        );
        let opened = context.create(&mut compiled).await?;
        (compiled, opened, again)
    };
    let mut policy = match &kept {
        Some(kept) => Policy { replace: kept.replace.clone(), ..Policy::default() },
        None => policy(args.replace.as_deref(), &opened).await?,
    };
    hosts::replace(&policy.replace, &mut compiled, &opened, context).await?;
    policy.batch = args.batch;
    let request = ApplyRequest {
        policy,
        kept,
        is_saved_file: args.saved,
        ..ApplyRequest::new("up", again, Extent::Everything, args.apply.options())
    };
    apply(request, &ClusterFile { compiled, opened }, context).await
}

/// The options that change the plan.
pub(crate) async fn policy(replace: Option<&str>, opened: &Opened) -> Result<Policy, Failure> {
    let Some(expression) = replace else { return Ok(Policy::default()) };
    let chosen = choose(expression, opened).await?;
    Ok(Policy { replace: chosen.into_iter().map(|node| node.name).collect(), ..Policy::default() })
}
