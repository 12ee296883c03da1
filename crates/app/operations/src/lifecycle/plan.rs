//! Finds out what `up` would do, without changing anything.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use muster_app::documents;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadOptions;
use muster_cluster::hosts;
use muster_cluster::open::{ClusterFile, EngineOptions, cluster_file};
use muster_cluster::run::plan_file::{self, Place, PlanFile};
use muster_cluster::run::{FileGoal, FilePlan};
use muster_cluster::services::{Preview, ServicePlan};
use muster_cluster::versions::Undone;
use muster_engine::FileChange;
use muster_engine::compile::Compiled;
use muster_plan::{Consent, Plan};
use muster_spec::Lifetime;
use muster_stdx::chain;
use schemars::JsonSchema;
use serde::Serialize;

use crate::lifecycle::up::Source;

pub struct PlanRequest<'a> {
    pub source: Source<'a>,
    /// Also compare the files with those that the nodes have.
    pub diff: bool,
    /// Where the caller will save the plan.
    pub output: Option<&'a Path>,
}

/// What `muster up` would do.
#[derive(Debug, Serialize, JsonSchema)]
pub struct PlanResult {
    #[serde(flatten)]
    pub plan: Plan,
    pub consent: Consent,
    /// The newer versions of other authors that it takes back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub undoes: Vec<Undone>,
    /// The values that the cluster keeps in place of the defaults until its file names others, as YAML by their settings.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_defaults: BTreeMap<String, String>,
    /// Why `up` would refuse the plan, if it is not safe or not possible on the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The changes in files; only with `--diff`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Vec<FileChange>>,
    /// Only if the cluster has services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<Preview>,
    #[serde(skip)]
    pub lifetime: Lifetime,
    /// Only with `output`.
    #[serde(skip)]
    pub saved: Option<PlanFile>,
}

documents! {
    pub const DOCUMENTS:
    "plan" => PlanResult,
}

/// `show` gets the result before providers and hosts are checked, which takes time and leads only to warnings.
pub async fn plan(
    request: PlanRequest<'_>,
    show: impl FnOnce(&PlanResult) -> Result<(), Failure>,
    context: &Context,
) -> Result<PlanResult, Failure> {
    let source = &request.source;
    request.output.map(plan_file::check_name).transpose()?;
    let compiled = if source.is_saved {
        cluster_file::compile_saved(context).await?
    } else {
        cluster_file::compile(context, source.file, &source.reading).await?
    };
    Box::pin(plan_compiled(compiled, request, show, context)).await
}

/// The same for a file that has been read.
pub(super) async fn plan_compiled(
    mut compiled: Compiled,
    request: PlanRequest<'_>,
    show: impl FnOnce(&PlanResult) -> Result<(), Failure>,
    context: &Context,
) -> Result<PlanResult, Failure> {
    let PlanRequest { source, diff, output } = request;
    let for_secrets = if source.is_saved { context.with_saved_secrets() } else { context.clone() };
    let opened = for_secrets.look_at(&mut compiled).await?;
    let policy = source.policy(&opened, &compiled).await?;
    hosts::replace(&policy.replace, &mut compiled, &opened, context).await?;
    Box::pin(hosts::excused::excuse_checks(&policy, &mut compiled, &opened, context)).await?;

    let engine = opened.engine("plan", EngineOptions { policy, ..EngineOptions::default() })?.engine;
    let cluster = ClusterFile { compiled, opened };
    let ClusterFile { compiled, opened } = &cluster;
    let planned = Box::pin(FileGoal::whole(&cluster).plan(&engine, context)).await?;
    let FilePlan { prepared, services, hazard, .. } = &planned;
    let plan = prepared.plan();
    let mut result = PlanResult {
        plan: plan.clone(),
        consent: plan.consent(&BTreeSet::new()),
        undoes: planned.undone().to_vec(),
        kept_defaults: compiled.kept_defaults.clone(),
        refusal: hazard.as_ref().map(|error| chain(error)),
        files: if diff { Some(engine.file_changes(compiled, prepared).await) } else { None },
        services: services.as_ref().map(ServicePlan::preview),
        lifetime: prepared.lifetime(),
        saved: None,
    };
    if planned.confirms_undo() {
        result.consent.question.get_or_insert_with(|| Undone::QUESTION.to_owned());
    }

    if let Some(path) = output {
        require_file(compiled)?;
        let place =
            Place::new(Path::new(&compiled.path), path, source.reading.nodes.as_deref(), context.reach.as_ref())?;
        // Without options, the file of an existing cluster may have been read with the recorded ones.
        let reading = ReadOptions {
            profiles: compiled.reading.profiles.clone(),
            image: compiled.reading.image.clone(),
            name: compiled.reading.name.clone(),
            ..source.reading
        };
        result.saved = Some(PlanFile::new(place, &reading, engine.policy(), &planned.made())?);
    }
    show(&result)?;
    Undone::warn(&result.undoes, context);

    if let Some(error) = engine.obstacle(prepared).await.as_ref().or(hazard.as_ref()) {
        context.reporter.problem(&format!("`up` will be refused: {}", chain(error)), &error.hint());
    } else if let Some(hosts) = opened.hosts(context) {
        hosts.warn_of_problems(plan, compiled).await;
    }
    Ok(result)
}

fn require_file(compiled: &Compiled) -> Result<(), Failure> {
    if compiled.path == "-" {
        let hint = "save the cluster file to disk first: it is read again when the plan is applied";
        return Err(Failure::usage("a plan for standard input cannot be saved", hint));
    }
    Ok(())
}
