//! Plans edits of the applied file and its secrets, and observes whether the state is current and backed up.

mod edits;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_engine::compile::Compiled;
use muster_engine::{Extent, Resource};
use muster_plan::{ResourceChange, ResourceVerb};
use muster_types::ResourceKind;

use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use crate::context::Context;
use crate::file::secrets;
use crate::state::{backlog, backup_log, outdated};
use crate::versions::History;
use crate::versions::conditions::condition;

pub(super) struct State;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for State {
    /// The entries for changed secrets.
    type Seen = Vec<ResourceChange>;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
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

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, changed_secrets: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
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

    async fn plan_removal(&self, _: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        let reason = "its saved copy is deleted, with the keys, secrets and records of the cluster";
        ResourcePlan::of(vec![ResourceChange::new(ResourceVerb::Remove, ResourceKind::File, "", reason)])
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        let pki = inputs.context.pki(&inputs.opened.name);
        if backlog::exists(&pki)? {
            backlog::add_conditions(&backlog::read(&pki, &inputs.opened.nodes().await?)?, inputs.status);
        }
        crate::open::away::add_conditions(inputs.opened, inputs.status).await?;
        let versions = History::read(inputs.cluster, inputs.context)?.index;
        if !versions.is_uniform() {
            inputs.status.conditions.extend(condition(&versions, &inputs.opened.nodes().await?));
        }
        inputs.status.conditions.extend(outdated::condition(&pki)?);
        let authority = inputs.opened.authority.as_deref();
        inputs.status.conditions.extend(backup_log::condition(inputs.cluster, authority, inputs.context)?);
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
