//! Refuses a new machine whose image is certain to fail at a step of its document.

use muster_cloudinit::StepKind;
use muster_plan::{ResourceChange, ResourceVerb};
use muster_types::ResourceKind;

use crate::EngineConfig;
use crate::compile::DesiredNode;
use crate::inspect::preflight::batch_of;
use crate::planning::edits::PlannedEdit;
use crate::planning::prepared::Prepared;

pub(crate) fn refusals(config: &EngineConfig, prepared: &Prepared) -> Vec<ResourceChange> {
    let refusal = |node: &DesiredNode| {
        let reason = obstacle(config, node, prepared.edits.of(&node.name).filter(|planned| planned.is_new)?)?;
        let entry = ResourceChange::new(ResourceVerb::Add, ResourceKind::Configuration, "image", reason);
        Some(ResourceChange { is_refused: true, ..entry.on(&node.name) })
    };
    prepared.desired.iter().filter_map(refusal).collect()
}

fn obstacle(config: &EngineConfig, node: &DesiredNode, planned: &PlannedEdit) -> Option<String> {
    let provider = config.providers.named(&node.provider).ok()?;
    let limits = provider.capabilities().image_limits?;
    let machine = batch_of(node, 1);

    let packages = limits.impossible_packages(&machine);
    if !packages.is_empty() {
        return Some(format!("its image cannot install {}; give the group `image: debian-12`", packages.join(", ")));
    }
    let unit = planned.edit.next.steps.iter().find_map(|step| match &step.kind {
        StepKind::Unit(unit) => Some(&unit.name),
        _ => None,
    })?;
    Some(format!("{unit} needs systemd, which the machine would not run; {}", limits.lacks_systemd(&machine)?))
}
