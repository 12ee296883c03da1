//! Plans and observes what machines need to boot from the network.

pub(crate) mod plan;

use async_trait::async_trait;
use muster_api::{Condition, HealthState};
use muster_plan::{ResourceChange, ResourceVerb};
use muster_provider::{BootServiceReport, BootServiceState, ProviderError};
use muster_types::{ResourceKind, fold};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::{EngineConfig, EngineError};

const NAME: &str = "boot";

pub(super) struct Boot;

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for Boot {
    type Seen = Option<plan::BootObservation>;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        plan::observe(&inputs.engine.config, inputs.prepared).await
    }

    fn plan(&self, inputs: PlanInputs<'a>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        Ok(seen.map(|seen| plan::plan(&inputs.engine.config, seen)).unwrap_or_default())
    }

    async fn plan_removal(&self, inputs: RemovalInputs<'a>) -> Vec<ResourceChange> {
        let entry =
            |name: &str, reason: String| ResourceChange::new(ResourceVerb::Remove, ResourceKind::Network, name, reason);
        let ending = |service: &BootServiceReport| {
            entry(&name(service), format!("the boot service of {} ends", fold(&service.machines)))
        };
        match services(inputs.config).await {
            Ok(services) => services.iter().map(ending).collect(),
            Err(error) => vec![entry(NAME, format!("the boot services end; they cannot be listed: {}", error.message))],
        }
    }

    async fn conditions(&self, inputs: HealthInputs<'a>) -> Vec<Condition> {
        match services(inputs.config).await {
            Ok(services) => services.iter().map(|service| condition(inputs, service)).collect(),
            Err(error) => vec![
                Condition::new(ResourceKind::Network, NAME, HealthState::Unknown, error.message)
                    .with_remedy(error.hint),
            ],
        }
    }
}

async fn services(config: &EngineConfig) -> Result<Vec<BootServiceReport>, ProviderError> {
    let Some((_, boot)) = config.providers.network_boot() else { return Ok(Vec::new()) };
    boot.services(config.limits.ask).await
}

fn name(service: &BootServiceReport) -> String {
    service.group.as_ref().map_or_else(|| NAME.to_owned(), |group| format!("{NAME}@{group}"))
}

fn condition(inputs: HealthInputs<'_>, service: &BootServiceReport) -> Condition {
    let new = |state, cause: String| Condition::new(ResourceKind::Network, name(service), state, cause);
    let machines = fold(&service.machines);
    if !service.open_orders.is_empty() {
        let cause = format!("an open order lets {} write a disk", fold(&service.open_orders));
        return new(HealthState::Warning, cause).with_remedy("to withdraw it, interrupt the `muster up` that gave it");
    }
    let found = match &service.state {
        BootServiceState::Serving => return new(HealthState::Healthy, format!("it serves {machines}")),
        BootServiceState::Broken { cause, remedy } => {
            new(HealthState::Failed, format!("the boot service of {machines} {cause}")).with_remedy(remedy)
        }
        BootServiceState::Unknown(cause) => new(HealthState::Unknown, format!("{machines}: {cause}"))
            .with_remedy("check the machine that runs the boot service, then run `muster up`"),
    };

    let states: Vec<_> = service.machines.iter().map(|node| inputs.state_of(node)).collect();
    if states.iter().all(|state| *state == Some(HealthState::Inactive)) {
        Condition { state: HealthState::Inactive, ..found }
    } else if states.contains(&Some(HealthState::Changing)) {
        Condition { state: HealthState::Changing, ..found }
    } else {
        found
    }
}
