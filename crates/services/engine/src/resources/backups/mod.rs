//! Plans and observes the backups of data: their repositories, the backup before an irreversible step, and restores.
//! The nodes do the work, and their timers need no owner.

pub(crate) mod before_change;
pub(crate) mod call;
mod conditions;
mod losses;
pub(crate) mod record;
pub(crate) mod repositories;
mod restore_plan;

use async_trait::async_trait;
use muster_api::Condition;
use muster_plan::ResourceChange;

pub use before_change::begins_with_backup;
pub use call::{Call, status_of};
pub use record::{restored_defaults, stores_backups, unprepared};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::planning::orders::Orders;
use record::BackupRecord;

pub(super) struct Backups;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Backups {
    type Seen = BackupRecord;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        BackupRecord::read(&inputs.engine.config, inputs.desired_state.cluster())
    }

    fn plan(&self, inputs: PlanInputs<'a>, record: Self::Seen) -> Result<ResourcePlan, EngineError> {
        let mut plan = repositories::plan(inputs, &record);
        plan.changes.extend(losses::of_plan(inputs, &record));
        Ok(plan)
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        losses::of_removal(inputs)
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        conditions::of_cluster(inputs)
    }
}

/// Plans what depends on the entries of other kinds, and changes those for lost data.
pub(super) fn plan_with_others(
    inputs: PlanInputs<'_>,
    changes: &mut Vec<ResourceChange>,
) -> Result<Vec<Orders>, EngineError> {
    let before = before_change::plan(inputs, changes);
    Ok(before.into_iter().chain(restore_plan::plan(inputs, changes)?).collect())
}
