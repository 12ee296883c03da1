//! Compares the definition that a machine was made from with that in the file.

use muster_provider::{Machine, Tags, UNWRITTEN_TAG};

use crate::Providers;
use crate::compile::{DesiredNode, MachineParts};
use crate::inspect::observe::{MADE_FROM_TAG, Observation};

/// Whether a machine matches the file.
pub(crate) fn is_as_wanted(node: &DesiredNode, machine: Option<&Machine>, recorded: &str) -> bool {
    // The hash of an existing host covers only its entry in the file.
    if let Some(place) = machine.and_then(|machine| machine.tags.get(muster_provider::LISTED_AS_TAG)) {
        return node.settings.as_ref().and_then(muster_provider::listed_as).as_ref() == Some(place);
    }
    if made_from(machine, recorded).any(|hash| hash == node.machine_hash) {
        return true;
    }
    let none = Tags::new();
    let mut equivalent = node.parts.equivalent_hashes(&node.size, machine.map_or(&none, |machine| &machine.tags));
    equivalent.any(|other| made_from(machine, recorded).any(|hash| hash == other))
}

/// The hashes of the machine's definition in its record and in its tag. After a crash between the provider call and the
/// update of the record, only the tag is correct.
pub(crate) fn made_from<'a>(machine: Option<&'a Machine>, recorded: &'a str) -> impl Iterator<Item = &'a str> {
    let tag = machine.and_then(|machine| machine.tags.get(MADE_FROM_TAG));
    std::iter::once(recorded).chain(tag.map(String::as_str))
}

/// The definition that a physical machine was made from, if the file needs no new installation of it.
pub(crate) fn listed_definition(
    node: &DesiredNode,
    observation: &Observation,
    providers: &Providers,
) -> Option<String> {
    let (machine, record) = (observation.machine(&node.name)?, observation.records.get(&node.name)?);
    let (boot, id) = providers.network_boot_of(&machine.id)?;
    let mut definitions = boot.equivalent_definitions(&id, node.settings.as_ref(), node.image.as_deref()).into_iter();
    definitions.find(|text| MachineParts::of_listed(&node.provider, text).hash(&node.size) == record.machine_hash)
}

pub(crate) fn is_unwritten(machine: &Machine) -> bool {
    machine.tags.contains_key(UNWRITTEN_TAG)
}

/// Judges physical machines by what they hold: one without a system is not protected, and another network needs no new one.
pub(crate) fn judge_listed(desired: &[DesiredNode], observation: &mut Observation, providers: &Providers) {
    for machine in observation.machines.values().filter(|machine| is_unwritten(machine)) {
        if let Some(record) = observation.records.get_mut(&machine.name).filter(|record| record.facts.is_none()) {
            record.keep = false;
        }
    }
    for node in desired {
        let machine = listed_definition(node, observation, providers).and(observation.machine(&node.name));
        if let Some(machine) =
            machine.map(|machine| machine.id.clone()).and_then(|id| observation.machines.get_mut(&id))
        {
            machine.tags.insert(MADE_FROM_TAG.to_owned(), node.machine_hash.clone());
        }
    }
}
