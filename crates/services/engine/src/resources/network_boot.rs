//! Plans what happens to machines that boot from the network: their disks, their power, their images and the boot services.

use std::collections::BTreeSet;

use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_provider::{BootChange, BootChangeKind, BootPlan, ProviderError, WantedMachine};
use muster_types::{NodeName, ResourceKind};

use crate::compile::DesiredNode;
use crate::planning::prepared::Prepared;
use crate::run::Run;
use crate::run::fault::Stop;
use crate::{EngineConfig, EngineError};

/// What the provider gets when the plan is carried out.
#[derive(Default)]
pub(crate) struct BootOrders {
    wanted: Vec<WantedMachine>,
    changes: Vec<BootChange>,
}

/// Returns the entries of the plan, and adds their orders and the warnings to it.
pub(super) async fn plan(config: &EngineConfig, prepared: &mut Prepared) -> Result<Vec<ResourceChange>, EngineError> {
    let Some((provider, boot)) = config.providers.network_boot() else { return Ok(Vec::new()) };
    let builder = config.providers.named(provider)?.capabilities().image_builder;
    let new = prepared.plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    let new: BTreeSet<&NodeName> = new.map(|action| &action.node).collect();
    let wanted = |node: &DesiredNode| WantedMachine {
        name: node.name.clone(),
        is_new: new.contains(&node.name),
        is_selected: config.policy.asks_for(&node.name),
        may_destroy: config.policy.allow_destroy.contains(&node.name),
        image: node.image.clone(),
        content: builder.as_deref().map(|builder| node.image_content(builder)).unwrap_or_default(),
        settings: node.settings.clone(),
    };
    let wanted: Vec<_> = prepared.desired.iter().filter(|node| node.provider == provider).map(wanted).collect();
    let BootPlan { mut changes, warnings } = boot.plan(&wanted).await.map_err(failed(provider))?;
    if config.policy.spare {
        // Nobody confirms a repair, so it only starts what is there.
        changes.retain(|change| change.kind == BootChangeKind::Service);
    }
    prepared.warnings.extend(warnings);
    let entries = changes.iter().map(entry).collect();
    prepared.boot_orders = Some(BootOrders { wanted, changes });
    Ok(entries)
}

fn entry(BootChange { kind, node, name, reason }: &BootChange) -> ResourceChange {
    let (verb, resource, risk) = match kind {
        BootChangeKind::Install => (ResourceVerb::Add, ResourceKind::Disk, Risk::NONE),
        BootChangeKind::Overwrite(_) => (ResourceVerb::Update, ResourceKind::Disk, Risk::LOSES_DATA),
        BootChangeKind::Reset | BootChangeKind::Bmc => {
            (ResourceVerb::Update, ResourceKind::Host, Risk::INTERRUPTS_WORK)
        }
        BootChangeKind::Image | BootChangeKind::Settings => (ResourceVerb::Update, ResourceKind::Host, Risk::NONE),
        BootChangeKind::Certificate => (ResourceVerb::Update, ResourceKind::Certificate, Risk::OPENS_ACCESS),
        BootChangeKind::Service => (ResourceVerb::Add, ResourceKind::Network, Risk::NONE),
    };
    let change = ResourceChange::new(verb, resource, name, reason).with_risk(risk);
    match node {
        Some(node) if risk.loses_data => change.destroying_data_of(node),
        Some(node) => change.on(node),
        None => change,
    }
}

/// Before the nodes are processed: builds the images that running nodes are to boot next, and hands the orders over.
pub(crate) async fn begin(run: &Run<'_>, desired: &[DesiredNode], orders: BootOrders) -> Result<(), EngineError> {
    let Some((provider, boot)) = run.config.providers.network_boot() else { return Ok(()) };
    let BootOrders { wanted, changes } = orders;
    for change in changes.iter().filter(|change| change.kind == BootChangeKind::Image) {
        let node = desired.iter().find(|node| Some(&node.name) == change.node.as_ref());
        let Some((builder, image)) = node.and_then(|node| run.image_builds.image(node)) else { continue };
        let fault = match image.done.get_or_try_init(|| image.build_image(run, &*builder)).await {
            Ok(Ok(())) => continue,
            Ok(Err(fault)) => fault.clone(),
            Err(Stop::Node(fault)) => *fault,
            Err(Stop::Run(error)) => return Err(*error),
        };
        return Err(failed(provider)(ProviderError::permanent("change the image", fault.reason).hint(fault.hint)));
    }
    run.hold.check()?;
    boot.approve(&wanted, &changes).await.map_err(failed(provider))
}

/// After the nodes were processed, since a node that serves others may be new.
pub(crate) async fn finish(run: &Run<'_>) -> Result<(), EngineError> {
    let Some((_, boot)) = run.config.providers.network_boot() else { return Ok(()) };
    run.hold.check()?;
    for ProviderError { message, hint, .. } in boot.update_services().await {
        run.emitter.warn(None, format!("a boot service is not up to date: {message}; {hint}")).await;
    }
    Ok(())
}

fn failed(provider: &str) -> impl FnOnce(ProviderError) -> EngineError {
    let provider = provider.to_owned();
    |source| EngineError::Provider { provider, operation: "boot the machines of the file", source: Box::new(source) }
}
