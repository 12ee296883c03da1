//! `muster rollback`: applies an earlier version of a cluster.

use muster_api::Permission;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::{RunEnd, RunResult};
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_operations::lifecycle::plan::PlanResult;
use muster_operations::lifecycle::rollback;
use muster_plan::Batch;

use super::history::parse_version;
use crate::declaration::{Declaration, Execution, Route, Run, Section, reported};
use crate::options::ApplyArgs;

/// Return a cluster to an earlier version: restores configuration, but no data
///
/// It works like `up` with the stored files of that version, and needs no checkout. Secrets keep their current values,
/// and groups their sizes. It asks before it gives access back. Your cluster file is not changed, so correct it before
/// the next `up`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster rollback                to the previous version that has succeeded\n  \
                        muster rollback 7 --dry-run    only show the plan\n  muster rollback 7 -c demo --yes")]
pub(crate) struct Args {
    /// A number from `muster history`; default: the previous version that has succeeded
    #[arg(value_name = "VERSION", value_parser = parse_version)]
    number: Option<u64>,
    /// Show the plan and the changes in the files of nodes, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Change this many existing nodes at a time, such as 2 or 10%, and stop at the first failure
    #[arg(long, value_name = "NODES")]
    batch: Option<Batch>,
    /// Change only these nodes, such as web-1, @web or '!web-3'; removed access still ends on all
    #[arg(long, value_name = "NODES")]
    limit: Option<String>,
    #[command(flatten)]
    apply: ApplyArgs,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(4)),
    documents: &[&[DocumentType::of::<RunResult<'_>>("rollback"), DocumentType::of::<PlanResult>("rollback-dry-run")]],
    execution: |args| {
        Execution::new(if args.dry_run { Route::Look(Permission::Operate) } else { Route::Change(Permission::Operate) })
    },
    run: Run::Command(
        |args, context| {
            if args.dry_run { Box::pin(show_plan(args, context)) } else { reported(perform(args, context)) }
        },
    ),
};

pub(crate) async fn perform(args: Args, context: &Context) -> Result<Option<RunEnd>, Failure> {
    Box::pin(rollback::rollback(args.number, args.limit.as_deref(), args.batch, args.apply.options(), context)).await
}

pub(crate) async fn preview(args: Args, context: &Context) -> Result<PlanResult, Failure> {
    Box::pin(rollback::preview(args.number, args.limit.as_deref(), |_| Ok(()), context)).await
}

async fn show_plan(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    Box::pin(rollback::preview(
        args.number,
        args.limit.as_deref(),
        |result| super::plan::show(result, context),
        context,
    ))
    .await?;
    Ok(ExitStatus::DONE)
}
