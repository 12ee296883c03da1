//! Resizes existing machines, if the provider supports it and only the size has changed.

use muster_provider::{Machine, Size, Tags};
use muster_spec::is_memory;

use crate::compile::DesiredNode;
use crate::inspect::made_from::{is_as_wanted, made_from};
use crate::inspect::observe::MADE_FROM_TAG;
use crate::node::context::NodeRun;
use crate::run::fault::Stop;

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

pub(crate) async fn resize(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (Some(desired), Some(machine)) = (node.desired, node.machine.clone()) else { return Ok(()) };
    if other_size(desired, Some(&machine), &node.record.machine_hash).is_some() {
        let tags = Tags::from([(MADE_FROM_TAG.to_owned(), desired.machine_hash.clone())]);
        let provider = node.run.config.providers.of(&machine.id);
        let resize = || provider.resize(&machine.id, &desired.size, &tags);
        node.run.ask("change the size of the machine", resize).await?;
        node.machine = Some(Machine { size: Some(desired.size.clone()), ..machine });
    } else if !is_as_wanted(desired, Some(&machine), &node.record.machine_hash) {
        return Ok(());
    }
    node.record.machine_hash.clone_from(&desired.machine_hash);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use muster_provider::MachineState;
    use muster_types::{ByteSize, ClientToken, GroupName, MachineId, NodeName, Timestamp};

    use super::*;
    use crate::compile::MachineParts;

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
