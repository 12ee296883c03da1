//! Compares the definition that a machine was made from with that in the file.

use muster_provider::{Machine, Size, Tags, UNWRITTEN_TAG};
use muster_spec::is_memory;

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

/// The current size of a machine, if the file asks for another size and no other part of the machine's definition differs.
pub(crate) fn other_size<'a>(node: &DesiredNode, machine: Option<&'a Machine>, recorded: &str) -> Option<&'a Size> {
    let size = machine?.size.as_ref().filter(|size| **size != node.size)?;
    let made_so = node.parts.hash(size);
    let is_all = recorded.is_empty()
        || is_as_wanted(node, machine, recorded)
        || made_from(machine, recorded).any(|hash| hash == made_so);
    is_all.then_some(size)
}

/// `512M and 2 CPUs`
pub(crate) fn describe(size: &Size) -> String {
    // A machine type such as `64M` sets no limit.
    let name = size.name.clone().filter(|name| !is_memory(name));
    let memory = size.memory.map(|memory| memory.to_string());
    let cpus = size.cpus.map(|cpus| format!("{cpus} CPUs"));
    let parts: Vec<String> = [name, memory, cpus].into_iter().flatten().collect();
    if parts.is_empty() { "no limits".to_owned() } else { parts.join(" and ") }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use muster_provider::MachineState;
    use muster_types::{ByteSize, ClientToken, GroupName, MachineId, NodeName, Timestamp};

    use super::*;

    fn node(memory: u64) -> DesiredNode {
        let size = Size { memory: Some(ByteSize(memory)), ..Size::default() };
        let parts = MachineParts::default();
        DesiredNode {
            name: NodeName::new("web-1").unwrap(),
            group: GroupName::new("web").unwrap(),
            needs: Vec::new(),
            provider: String::new(),
            image: None,
            packages: BTreeSet::new(),
            shared_folders: BTreeSet::new(),
            host_folders: Vec::new(),
            machine_hash: parts.hash(&size),
            size,
            parts,
            settings: None,
            tags: Tags::new(),
            place: muster_api::GossipConfig::default(),
            on_failure: muster_spec::OnFailure::Keep,
            keep: false,
            timeout: None,
            recipes: std::sync::Arc::default(),
        }
    }

    #[test]
    fn a_crash_between_resizing_and_recording_does_not_replace_the_machine() {
        let [recorded, there, other] = [1_u64, 2, 3].map(|gigabytes| node(gigabytes << 30));
        let machine = Machine {
            id: MachineId::new("m1"),
            name: there.name.clone(),
            token: ClientToken::new("t1"),
            tags: Tags::from([(MADE_FROM_TAG.to_owned(), there.machine_hash.clone())]),
            state: MachineState::Running,
            addresses: Vec::new(),
            created_at: Timestamp::now(),
            detail: None,
            diagnosis: None,
            size: Some(there.size.clone()),
        };
        let recorded_hash = recorded.machine_hash.as_str();
        assert!(is_as_wanted(&there, Some(&machine), recorded_hash));
        assert_eq!(other_size(&there, Some(&machine), recorded_hash), None);
        for wanted in [&recorded, &other] {
            assert_eq!(other_size(wanted, Some(&machine), recorded_hash), Some(&there.size));
        }
        let untold = Machine { tags: Tags::new(), ..machine };
        assert_eq!(other_size(&other, Some(&untold), "another image"), None);
    }
}
