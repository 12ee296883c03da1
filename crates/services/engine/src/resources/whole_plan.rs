//! Makes the whole plan of a run: first for its nodes, then for its resources.

use muster_plan::ResourceChange;
use muster_types::Generation;

use crate::EngineError;
use crate::desired_state::DesiredState;
use crate::engine::Engine;
use crate::planning::PlanOptions;
use crate::planning::overrides::Overrides;
use crate::planning::prepared::Prepared;

impl Engine {
    /// Plans the nodes and what they need to run, in their recorded numbers. Read-only; needs no lease.
    pub async fn plan(&self, desired_state: &dyn DesiredState) -> Result<Prepared, EngineError> {
        self.plan_with(desired_state, &Overrides::default()).await
    }

    /// Plans with settings that are not in the file. They are recorded when the plan is executed.
    pub async fn plan_with(
        &self,
        desired_state: &dyn DesiredState,
        requested: &Overrides,
    ) -> Result<Prepared, EngineError> {
        let options = PlanOptions::new(self.config.policy.clone(), requested);
        let options = PlanOptions { asks_health: true, is_complete: true, ..options };
        let nodes = Box::pin(self.prepare_by(desired_state, options)).await?;
        Box::pin(self.plan_resources(desired_state, nodes)).await
    }

    /// Returns the approved plan if the lease was held since it was made. Otherwise plans again; the new plan may not
    /// risk more than the approved one.
    pub(crate) async fn prepared_for(
        &self,
        desired_state: &dyn DesiredState,
        approved: Prepared,
        generation: Generation,
    ) -> Result<Prepared, EngineError> {
        if approved.generation == Some(generation) {
            return Ok(approved);
        }
        let prepared = self.plan_with(desired_state, &approved.requested).await?;
        let beyond = prepared.plan.destroys_beyond(&approved.plan);
        let nodes = beyond.iter().map(|action| format!("{} {}", action.verb.as_str(), action.node));
        let is_unapproved =
            |change: &&ResourceChange| change.needs_confirmation() && !approved.changes().contains(change);
        let others = prepared.plan.changes().iter().filter(is_unapproved).map(ResourceChange::title);
        let actions: Vec<String> = nodes.chain(others).collect();
        if actions.is_empty() { Ok(prepared) } else { Err(EngineError::PlanChanged { actions }) }
    }
}
