//! Plans what happens to machines that boot from the network: their disks, their power, their images and the boot services.

use std::collections::BTreeSet;

use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_provider::{BootChange, BootChangeKind, BootPlan, ProviderError, WantedMachine};
use muster_types::{NodeName, ResourceKind};

use crate::compile::DesiredNode;
use crate::inspect::made_from::listed_definition;
use crate::planning::orders::{BootOrders, Orders};
use crate::planning::prepared::Prepared;
use crate::resources::resource::ResourcePlan;
use crate::{EngineConfig, EngineError};

/// How the provider's machines differ from the wanted ones.
pub(in crate::resources) struct BootObservation {
    wanted: Vec<WantedMachine>,
    differences: BootPlan,
}

/// `None` if no provider boots machines from the network.
pub(super) async fn observe(
    config: &EngineConfig,
    prepared: &Prepared,
) -> Result<Option<BootObservation>, EngineError> {
    let Some((provider, boot)) = config.providers.network_boot() else { return Ok(None) };
    let builder = config.providers.named(provider)?.capabilities().image_builder;
    let new = prepared.plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    let new: BTreeSet<&NodeName> = new.map(|action| &action.node).collect();
    let wanted = |node: &DesiredNode| WantedMachine {
        name: node.name.clone(),
        group: node.group.to_string(),
        made_from: listed_definition(node, &prepared.observation, &config.providers),
        is_new: new.contains(&node.name),
        is_selected: config.policy.asks_for(&node.name),
        may_destroy: config.policy.allow_destroy.contains(&node.name),
        image: node.image.clone(),
        content: builder.as_deref().map(|builder| node.image_content(builder)).unwrap_or_default(),
        settings: node.settings.clone(),
    };
    let wanted: Vec<_> = prepared.desired.iter().filter(|node| node.provider == provider).map(wanted).collect();
    let differences = boot.plan(&wanted).await.map_err(failed(provider))?;
    Ok(Some(BootObservation { wanted, differences }))
}

pub(super) fn plan(config: &EngineConfig, BootObservation { wanted, differences }: BootObservation) -> ResourcePlan {
    let BootPlan { mut changes, warnings } = differences;
    if config.policy.spare {
        // Nobody confirms a repair, so it only starts what is there.
        changes.retain(|change| change.kind == BootChangeKind::Service);
    }
    let entries = changes.iter().map(entry).collect();
    ResourcePlan {
        warnings,
        orders: Some(Orders::Boot(BootOrders { wanted, changes, failure: None.into() })),
        ..ResourcePlan::of(entries)
    }
}

fn entry(BootChange { kind, node, name, reason }: &BootChange) -> ResourceChange {
    let (verb, resource, risk) = match kind {
        BootChangeKind::Install | BootChangeKind::InstallOn(_) => (ResourceVerb::Add, ResourceKind::Disk, Risk::NONE),
        BootChangeKind::Overwrite(_) => (ResourceVerb::Update, ResourceKind::Disk, Risk::LOSES_DATA),
        BootChangeKind::Reset | BootChangeKind::Bmc | BootChangeKind::Network | BootChangeKind::Card => {
            (ResourceVerb::Update, ResourceKind::Host, Risk::INTERRUPTS_WORK)
        }
        BootChangeKind::Image | BootChangeKind::Settings | BootChangeKind::Restart => {
            (ResourceVerb::Update, ResourceKind::Host, Risk::NONE)
        }
        BootChangeKind::Certificate => (ResourceVerb::Update, ResourceKind::Certificate, Risk::OPENS_ACCESS),
        BootChangeKind::Unverified => (ResourceVerb::Add, ResourceKind::Certificate, Risk::OPENS_ACCESS),
        BootChangeKind::Service => (ResourceVerb::Add, ResourceKind::Network, Risk::NONE),
    };
    let change = ResourceChange::new(verb, resource, name, reason).with_risk(risk);
    match node {
        Some(node) if risk.loses_data => change.destroying_data_of(node),
        Some(node) => change.on(node),
        None => change,
    }
}

pub(crate) fn failed(provider: &str) -> impl FnOnce(ProviderError) -> EngineError {
    let provider = provider.to_owned();
    |source| EngineError::Provider { provider, operation: "boot the machines of the file", source: Box::new(source) }
}
