//! Removes a whole cluster: stops its services, removes its machines, and deletes its state.

use muster_app::error::Failure;
use muster_engine::{DesiredState, Engine, Exit, NewerOwner, Ownership, PreparedRemoval};
use muster_plan::Plan;
use muster_types::NodeName;

use super::{Finished, Initiator};
use crate::context::Context;
use crate::file::saved_files;
use crate::guards::Findings;
use crate::hosts::unrecorded_hosts;
use crate::open::Opened;
use crate::resources;
use crate::resources::resource::{Execution, RemovalInputs, ResourcePlan, Stage};
use crate::run::remove::forget;
use crate::run::runner::Runner;
use crate::state::rollback;

/// The goal of `down` and of an expiry.
pub struct RemovalGoal<'a> {
    pub opened: &'a Opened,
    /// Existing hosts keep the changes of the cluster.
    pub keeps_files: bool,
    /// Automation may remove only a cluster that has expired.
    pub initiator: Initiator,
}

pub(in crate::run) struct RemovalPlan<'a> {
    goal: RemovalGoal<'a>,
    prepared: PreparedRemoval,
    resources: ResourcePlan<'a>,
    plan: Plan,
    newer_owner: Option<NewerOwner>,
    unknown_hosts: Vec<NodeName>,
    has_expired: bool,
    is_expiry_unconfirmed: bool,
}

impl<'a> RemovalGoal<'a> {
    /// The goal of a plain `down`.
    pub fn by_user(opened: &'a Opened) -> Self {
        Self { opened, keeps_files: false, initiator: Initiator::User }
    }

    pub(in crate::run) async fn plan(self, engine: &Engine, context: &'a Context) -> Result<RemovalPlan<'a>, Failure> {
        let opened = self.opened;
        let record = opened.store.cluster(&opened.name).await?;

        let mut has_expired = false;
        let mut is_expiry_unconfirmed = false;
        if let Some(record) = record.as_ref().filter(|_| self.initiator == Initiator::Automation) {
            has_expired = record.removing || engine.over(&opened.name).await?.is_some();
            is_expiry_unconfirmed = rollback::is_expiry_unconfirmed(record, context)?;
        }

        let mut unknown_hosts = unrecorded_hosts(opened).await?;
        let Ownership { newer_owner, unrecorded } = engine.ownership(&opened.name).await?;
        // Nodes that an interrupted removal has already removed may still count as members.
        if record.as_ref().is_some_and(|record| !record.removing) {
            unknown_hosts.extend(unrecorded);
        }

        // The removal itself depends neither on the file nor on answers that only add details to its entries.
        let is_preview = engine.generation().await.is_none();
        let applied = record.filter(|_| is_preview).and_then(|record| saved_files::compile(&record, context).ok());
        let applied = applied.as_ref();
        let prepared = if is_preview {
            Box::pin(engine.preview_removal(&opened.name, applied.map(|file| file as &dyn DesiredState))).await?
        } else {
            engine.plan_removal(&opened.name).await?
        };

        let is_unattended = self.initiator == Initiator::Automation;
        let inputs = RemovalInputs { opened, context, keeps_files: self.keeps_files, is_unattended, applied };
        let resources = resources::plan_removal(&inputs).await;
        let plan = prepared.plan().clone().with_changes(resources.changes.clone());
        Ok(RemovalPlan {
            goal: self,
            prepared,
            resources,
            plan,
            newer_owner,
            unknown_hosts,
            has_expired,
            is_expiry_unconfirmed,
        })
    }
}

impl RemovalPlan<'_> {
    pub(in crate::run) fn findings(&self) -> Findings<'_> {
        Findings {
            plan: Some(&self.plan),
            newer_owner: self.newer_owner.clone(),
            unknown_hosts: &self.unknown_hosts,
            has_expired: self.has_expired,
            is_expiry_unconfirmed: self.is_expiry_unconfirmed,
            ..Findings::default()
        }
    }

    pub(in crate::run) async fn execute(self, runner: &mut Runner<'_>) -> Result<Finished, Failure> {
        let opened = self.goal.opened;
        let context = runner.context;
        let mut execution = Execution::new(runner.engine, runner.token.clone());
        self.resources.apply(Stage::BeforeNodes, &mut execution).await?;

        context.registry.formats.iter().try_for_each(|format| format.removing(&context.paths, &opened.name))?;
        let result = runner.down(self.prepared).await;
        let is_removed = result.as_ref().is_ok_and(|outcome| outcome.exit == Exit::Done);
        let forgotten = if is_removed { forget(context, &opened.name) } else { Ok(()) };

        // Some hosts may have left although the removal has failed.
        self.resources.apply(Stage::AfterNodes, &mut execution).await?;
        let mut remains = execution.remains;
        remains.extend(opened.providers.network_boot().into_iter().flat_map(|(_, boot)| boot.remains()));
        forgotten?;
        Ok(Finished { remains, ..Finished::of(result?) })
    }
}
