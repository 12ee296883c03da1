//! Creates a cluster, or updates it to match its file or a saved plan.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::outcome::RunEnd;
use muster_app::report::Report;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadOptions;
use muster_cluster::hosts;
use muster_cluster::open::{ClusterFile, Opened, cluster_file};
use muster_cluster::run::apply::{ApplyOptions, ApplyRequest, apply};
use muster_cluster::run::plan_file::PlanFile;
use muster_cluster::select::{Groups, choose_records, excluded_by};
use muster_engine::Extent;
use muster_engine::compile::Compiled;
use muster_plan::{Batch, Policy};

use super::restores::{self, RestoreOptions};

/// What `up` and `plan` make their plan from.
#[derive(Clone)]
pub struct Source<'a> {
    pub file: Option<&'a Path>,
    /// Use the copy of the file and the secrets of the last `up`.
    pub is_saved: bool,
    pub reading: ReadOptions,
    /// The node set whose machines are replaced.
    pub replace: Option<&'a str>,
    /// The node set that may change.
    pub limit: Option<&'a str>,
    pub backups: RestoreOptions,
}

/// Returns `None` if the user declines.
pub async fn up(
    source: Source<'_>,
    batch: Option<Batch>,
    options: ApplyOptions,
    context: &Context,
) -> Result<Option<RunEnd>, Failure> {
    let (mut cluster, mut end) = Box::pin(run_once(&source, batch, options.clone(), context)).await?;
    let has_succeeded = |end: &Option<RunEnd>| end.as_ref().is_some_and(|end| end.failure.is_none());
    let has_failed = end.is_some() && !has_succeeded(&end);
    if has_failed && !source.backups.restore.is_empty() && restores::needs_other_defaults(&cluster, context)? {
        context.reporter.notice("The restore continues with the values that the backups were made with.");
        let options = ApplyOptions { expect_plan: None, ..options.clone() };
        (cluster, end) = Box::pin(run_once(&source, batch, options, context)).await?;
    }
    if has_succeeded(&end) && !source.backups.restore.is_empty() {
        let names = restores::restored_secrets(&cluster, context)?;
        if !names.is_empty() {
            context
                .reporter
                .notice(&format!("The backups have brought back {}; the nodes get that now.", names.join(", ")));
            let source = Source { replace: None, backups: RestoreOptions::default(), ..source };
            let options = ApplyOptions { allow_destroy: Vec::new(), expect_plan: None, ..options };
            (_, end) = Box::pin(run_once(&source, batch, options, context)).await?;
        }
    }

    if let Some(end) = end.as_mut().filter(|end| end.failure.is_none())
        && let Some(failure) = restores::failure_of_setup(&cluster.opened)?
    {
        context.reporter.report(Report::Failed(&failure));
        end.failure = Some(failure);
    }
    Ok(end)
}

async fn run_once(
    source: &Source<'_>,
    batch: Option<Batch>,
    options: ApplyOptions,
    context: &Context,
) -> Result<(ClusterFile, Option<RunEnd>), Failure> {
    let saved_plan = source.saved_plan(context)?;
    let mut compiled = match &saved_plan {
        Some(plan) => cluster_file::compile(context, Some(plan.file()), &plan.reading()).await?,
        None if source.is_saved => cluster_file::compile_saved(context).await?,
        None => cluster_file::compile(context, source.file, &source.reading).await?,
    };
    let opened = if source.is_saved {
        context.with_saved_secrets().reopen(&mut compiled).await?
    } else {
        context.create(&mut compiled).await?
    };

    Box::pin(muster_cluster::adoption::forgotten_hosts(&mut compiled, &opened, context)).await?;

    let mut policy = match &saved_plan {
        Some(plan) => {
            Policy { replace: plan.replace.clone(), excluded: Some(plan.excluded.clone()), ..Policy::default() }
        }
        None => source.policy(&opened, &compiled).await?,
    };
    policy.batch = batch;
    hosts::replace(&policy.replace, &mut compiled, &opened, context).await?;
    Box::pin(hosts::excused::excuse_checks(&policy, &mut compiled, &opened, context)).await?;

    let mut again = match source.file {
        Some(file) => format!("muster up {}", file.display()),
        None if source.is_saved => format!("muster up --saved -c {}", opened.name),
        None => format!("muster up {}", compiled.path),
    };
    again.push_str(&source.backups.words());
    let request = ApplyRequest {
        policy,
        kept: saved_plan,
        is_saved_file: source.is_saved,
        ..ApplyRequest::new("up", with_limit(again, source.limit), Extent::Everything, options)
    };
    let cluster = ClusterFile { compiled, opened };
    let end = Box::pin(apply(request, &cluster, context)).await?;
    Ok((cluster, end))
}

/// Adds the option to a command line.
pub(super) fn with_limit(command: String, limit: Option<&str>) -> String {
    match limit {
        Some(limit) => format!("{command} --limit '{limit}'"),
        None => command,
    }
}

impl Source<'_> {
    pub(crate) async fn policy(&self, opened: &Opened, compiled: &Compiled) -> Result<Policy, Failure> {
        let mut policy =
            Policy { excluded: Some(excluded_by(self.limit, opened, compiled).await?), ..Policy::default() };
        policy.backups = self.backups.policy(&policy, opened, compiled).await?;
        let Some(expression) = self.replace else { return Ok(policy) };
        let chosen = choose_records(expression, Groups::Marked, opened).await?;
        if let Some(node) = chosen.iter().find(|node| policy.excludes(&node.name)) {
            return Err(Failure::usage(
                format!("`--limit` excludes {}, so it cannot be replaced", node.name),
                "add it to `--limit`",
            ));
        }
        Ok(Policy { replace: chosen.into_iter().map(|node| node.name).collect(), ..policy })
    }

    /// Reads the file if it is a saved plan.
    fn saved_plan(&self, context: &Context) -> Result<Option<PlanFile>, Failure> {
        let Some(file) = self.file else { return Ok(None) };
        let plan = PlanFile::read(file, context)?;
        if plan.is_some() && self.backups != RestoreOptions::default() {
            let message = "`--restore` and `--new-repository` cannot be combined with a saved plan";
            return Err(Failure::usage(message, "give the cluster file instead, with `--expect-plan HASH`"));
        }
        if plan.is_some() && (self.reading.is_given() || self.replace.or(self.limit).is_some()) {
            let message = "`--provider`, `--node-definitions`, `--image`, `--name`, `--profile`, `--limit` and `--replace` \
                           cannot be combined with a saved plan";
            let hint = "create another plan with them: `muster plan --replace NODES -o FILE.plan`";
            return Err(Failure::usage(message, hint));
        }
        Ok(plan)
    }
}
