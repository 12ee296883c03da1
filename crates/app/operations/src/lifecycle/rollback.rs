//! Applies an earlier version of a cluster, with the current secrets and the current sizes of its groups.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::RunEnd;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadOptions;
use muster_cluster::open::{ClusterFile, cluster_file};
use muster_cluster::run::apply::{ApplyOptions, ApplyRequest, apply};
use muster_cluster::versions::{History, retained};
use muster_engine::Extent;
use muster_engine::compile::{Compiled, Retained};
use muster_plan::Batch;
use muster_store::ClusterRecord;

use crate::lifecycle::plan::{PlanRequest, PlanResult, plan_compiled};
use crate::lifecycle::restores::RestoreOptions;
use crate::lifecycle::up::Source;

/// Returns `None` if the user declines.
pub async fn rollback(
    number: Option<u64>,
    limit: Option<&str>,
    batch: Option<Batch>,
    options: ApplyOptions,
    context: &Context,
) -> Result<Option<RunEnd>, Failure> {
    let mut compiled = compile(number, context).await?;
    let opened = context.with_saved_secrets().reopen(&mut compiled).await?;

    let again = format!("muster rollback {} -c {}", compiled.version.unwrap_or_default(), opened.name);
    let mut request = ApplyRequest::new("rollback", super::up::with_limit(again, limit), Extent::Everything, options);
    request.is_saved_file = true;
    request.policy.batch = batch;
    request.policy.excluded = Some(muster_cluster::select::excluded_by(limit, &opened, &compiled).await?);
    Box::pin(muster_cluster::hosts::excused::excuse_checks(&request.policy, &mut compiled, &opened, context)).await?;
    Box::pin(apply(request, &ClusterFile { compiled, opened }, context)).await
}

/// Makes the plan of `rollback`, with the changes in the files of nodes, and changes nothing.
pub async fn preview(
    number: Option<u64>,
    limit: Option<&str>,
    show: impl FnOnce(&PlanResult) -> Result<(), Failure>,
    context: &Context,
) -> Result<PlanResult, Failure> {
    let compiled = compile(number, context).await?;
    let source = Source {
        file: None,
        is_saved: true,
        reading: ReadOptions::default(),
        replace: None,
        limit,
        backups: RestoreOptions::default(),
    };
    Box::pin(plan_compiled(compiled, PlanRequest { source, diff: true, output: None }, show, context)).await
}

async fn compile(number: Option<u64>, context: &Context) -> Result<Compiled, Failure> {
    let record = cluster_file::selected_record(context).await?;
    let history = History::read(&record, context)?;
    let version = match number {
        Some(number) => history.version(number)?,
        None => history.index.rollback_target().ok_or_else(|| {
            let message = format!("cluster {} has no earlier version that has succeeded", record.name);
            Failure::new(message, "choose one from `muster history`: `muster rollback VERSION`", ExitStatus::FAILED)
        })?,
    };

    context.reporter.detail(&format!("The plan returns {} to {}.", record.name, version.title()));
    let mut compiled = with_current_sizes(&history, version.number, &record, context).await?;
    compiled.has_worked = version.is_good();
    Ok(compiled)
}

async fn with_current_sizes(
    history: &History,
    number: u64,
    record: &ClusterRecord,
    context: &Context,
) -> Result<Compiled, Failure> {
    let nodes = context.store()?.nodes(&record.name).await?;
    let earlier = history.compile_with(number, Retained::default(), record, context)?;
    let adapted = history.compile(history.index.latest_number(), record, context).and_then(|latest| {
        let retained = retained::keeping_sizes(&earlier.spec, &latest.spec, record, &nodes);
        (retained != Retained::default()).then(|| history.compile_with(number, retained, record, context)).transpose()
    });

    let mut compiled = match adapted {
        Ok(adapted) => adapted.unwrap_or(earlier),
        Err(failure) => {
            let cause = failure.message();
            context
                .reporter
                .warning(&format!("groups get the counts of version {number}, not the current ones: {cause}"));
            earlier
        }
    };
    compiled.is_rollback = true;

    for address in compiled.retained.ports.keys() {
        context.reporter.notice(&format!("Host {address} keeps its current port."));
    }
    for (group, range) in &compiled.retained.counts {
        let range = format!("{}..{}", range.start(), range.end());
        context.reporter.notice(&format!("Group {group} keeps its size; `muster scale` changes it within {range}."));
    }
    Ok(compiled)
}
