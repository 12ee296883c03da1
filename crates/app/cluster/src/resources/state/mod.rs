//! Plans edits of the applied file and its secrets, and observes whether the state is current and backed up.

mod edits;

use async_trait::async_trait;
use muster_api::StatusDocument;
use muster_app::error::Failure;
use muster_engine::Extent;
use muster_engine::compile::Compiled;
use muster_plan::{ResourceChange, ResourceVerb};
use muster_types::ResourceKind;

use super::resource::{Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, Resource, ResourcePlan, Stage};
use crate::context::Context;
use crate::file::secrets;
use crate::state::versions::History;
use crate::state::versions::conditions::condition;
use crate::state::{backlog, backup_log, outdated};

pub(super) struct State;

#[async_trait]
impl Resource for State {
    /// The entries for changed secrets.
    type Seen<'a> = Vec<ResourceChange>;

    async fn observe<'a>(&self, inputs: &PlanInputs<'a, '_>) -> Result<Self::Seen<'a>, Failure> {
        if !inputs.applies_edits() {
            return Ok(Vec::new());
        }
        let changed = secrets::changed(&inputs.cluster.compiled, inputs.context)?;
        if changed.is_empty() {
            return Ok(Vec::new());
        }

        let returning = secrets::returning(&inputs.cluster.compiled, inputs.context)?;
        Ok(changed.keys().map(|name| edits::of_secret(name, returning.contains_key(name))).collect())
    }

    fn plan<'a>(
        &self,
        inputs: &PlanInputs<'a, '_>,
        changed_secrets: Self::Seen<'a>,
    ) -> Result<ResourcePlan<'a>, Failure> {
        let PlanInputs { cluster, context, extent, nodes, applied, .. } = *inputs;
        let compiled = &cluster.compiled;
        let mut changes = Vec::new();
        if inputs.applies_edits() {
            let policy = inputs.engine.policy();
            changes = edits::changes(applied, cluster, nodes, !policy.all_excluded().is_empty());
            let excluded = muster_types::fold(&Vec::from_iter(policy.excluded.clone().unwrap_or_default()));
            if !excluded.is_empty() {
                context.reporter.notice(&format!("Excluded, apart from revocations: {excluded}."));
            }
            let away = muster_types::fold(&Vec::from_iter(policy.away.clone()));
            if !away.is_empty() {
                context.reporter.notice(&format!("Away until the agent returns, or until `muster node back`: {away}."));
            }
            changes.extend(changed_secrets);
        }
        Ok(ResourcePlan::of(changes).with_orders(Saving { compiled, extent, context }))
    }

    fn plan_removal<'a>(&self, _: &RemovalInputs<'a, '_>) -> ResourcePlan<'a> {
        let reason = "its saved copy is deleted, with the keys, secrets and records of the cluster";
        ResourcePlan::of(vec![ResourceChange::new(ResourceVerb::Remove, ResourceKind::File, "", reason)])
    }

    async fn conditions(&self, inputs: HealthInputs<'_>, status: &mut StatusDocument) -> Result<(), Failure> {
        let pki = inputs.context.pki(&inputs.opened.name);
        if backlog::exists(&pki)? {
            backlog::add_conditions(&backlog::read(&pki, &inputs.opened.nodes().await?)?, status);
        }
        crate::hosts::away::add_conditions(inputs.opened, status).await?;
        let versions = History::read(inputs.cluster, inputs.context)?.index;
        if !versions.is_uniform() {
            status.conditions.extend(condition(&versions, &inputs.opened.nodes().await?));
        }
        status.conditions.extend(outdated::condition(&pki)?);
        let authority = inputs.opened.authority.as_deref();
        status.conditions.extend(backup_log::condition(inputs.cluster, authority, inputs.context)?);
        Ok(())
    }
}

struct Saving<'a> {
    compiled: &'a Compiled,
    extent: Extent,
    context: &'a Context,
}

#[async_trait]
impl Orders for Saving<'_> {
    async fn apply(&self, stage: Stage, _: &mut Execution<'_>) -> Result<(), Failure> {
        if stage != Stage::BeforeNodes {
            return Ok(());
        }
        let Self { compiled, extent, context } = *self;
        let pki = context.pki(&compiled.spec.name.value);
        if extent == Extent::Everything {
            outdated::clear(&pki)?;
        } else {
            outdated::warn(&pki, context)?;
        }
        Ok(())
    }
}
