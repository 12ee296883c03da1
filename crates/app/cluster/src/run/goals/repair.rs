//! Creates, starts, replaces and removes nodes without a question, and edits no other resource.

use muster_app::error::Failure;
use muster_engine::missed::Approval;
use muster_engine::{Engine, EngineError, Overrides, Prepared};

use super::Finished;
use crate::context::Context;
use crate::guards::Findings;
use crate::open::ClusterFile;
use crate::run::recording::{self, FormerPlan, copied_content};
use crate::run::runner::Runner;
use crate::services::{self, ServicePlan};
use crate::state::{author, outdated};
use crate::versions::History;

/// The goal of healing, of automatic scaling, and of the commands of replaced tools.
pub struct RepairGoal<'a> {
    pub cluster: &'a ClusterFile,
    /// The sizes of groups.
    pub overrides: Overrides,
    /// The user has just given the files to a replaced tool, which stores them. Otherwise they were applied before.
    pub has_new_files: bool,
    /// The repair completes this run for a node that has missed it, and may risk no more.
    pub approval: Option<&'a Approval>,
}

pub(in crate::run) struct RepairPlan<'a> {
    goal: RepairGoal<'a>,
    prepared: Prepared,
    hazard: Option<EngineError>,
    history: History,
}

impl<'a> RepairGoal<'a> {
    /// A repair by the file that was last applied.
    pub fn new(cluster: &'a ClusterFile, overrides: Overrides) -> Self {
        Self { cluster, overrides, has_new_files: false, approval: None }
    }

    pub(in crate::run) async fn plan(self, engine: &Engine, context: &Context) -> Result<RepairPlan<'a>, Failure> {
        let ClusterFile { compiled, opened } = self.cluster;
        let history = History::of(&opened.name, context)?;
        compiled.version.map(|number| recording::require_current(&history, number)).transpose()?;

        let nodes = engine.plan_with(compiled, &self.overrides).await?;
        let services = Box::pin(ServicePlan::for_repair(opened, compiled, nodes.plan(), context)).await;
        let mut prepared = nodes.with_changes(services);
        let mut hazard = if let Some(excess) = self.approval.and_then(|approval| approval.excess(&prepared)) {
            Some(excess)
        } else if self.has_new_files || self.approval.is_some() {
            Box::pin(engine.hazard(&mut prepared, |text| tracing::warn!("{text}"))).await
        } else {
            None
        };
        if compiled.version.is_some() && history.index.keeps_former() {
            let former = FormerPlan { history: &history, cluster: self.cluster, engine, prepared: &prepared, context };
            hazard = Box::pin(former.hazard(&self.overrides)).await?.or(hazard);
        }
        let hazard = engine.agents_in_the_way(&prepared).or(hazard);
        Ok(RepairPlan { goal: self, prepared, hazard, history })
    }
}

impl RepairPlan<'_> {
    pub(in crate::run) fn findings(&self) -> Findings<'_> {
        Findings {
            plan: Some(self.prepared.plan()),
            hazard: self.hazard.as_ref(),
            newer_owner: self.prepared.newer_owner(),
            ..Findings::default()
        }
    }

    pub(in crate::run) async fn execute(self, runner: &mut Runner<'_>) -> Result<Finished, Failure> {
        let ClusterFile { compiled, opened } = self.goal.cluster;
        let context = runner.context;
        Box::pin(copied_content::store(compiled, runner.engine, &runner.token, context)).await?;
        Box::pin(runner.engine.begin_run(&self.prepared, self.history.index.current, author::of(context))).await?;
        if self.goal.has_new_files {
            outdated::clear(&context.pki(&opened.name))?;
        }

        Box::pin(services::before_plan(runner.engine, compiled, self.prepared.plan(), context)).await?;
        let result = runner.up(compiled, self.prepared, None).await;
        services::after_nodes_changed(opened, context).await;
        let outcome = result?;
        recording::record_repair(&self.history, &outcome)?;
        Ok(Finished::of(outcome))
    }
}
