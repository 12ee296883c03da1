//! Turns the faults that agents report about their machines into conditions. They never change the phase of a node, so
//! healing does not see them.

pub mod silences;
mod wording;

use std::ops::Range;

use muster_api::machine::{FileSystemProblem, MACHINE_PART, MachineFault, MachineHealth};
use muster_api::{Condition, HealthState, VolumeStatus};
use muster_types::{NodeName, ResourceKind, SignedDuration, Timestamp};
use serde::Deserialize as _;

use crate::resources::resource::HealthInputs;
use wording::Subject;

/// Logs and file times of shared folders are misleading beyond this; certificates and munge fail later.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(10);
/// Stands for `host/NODE`, whose name has only the node.
const REBOOT: &str = "host/reboot";

/// `asked`: the agents have answered within this time.
pub(super) fn conditions(
    inputs: HealthInputs<'_>,
    volumes: &[VolumeStatus],
    asked: &Range<Timestamp>,
) -> Vec<Condition> {
    let cluster = &inputs.observation.name;
    let mut conditions: Vec<Condition> = super::conditions::of_reboots(inputs.replies).collect();
    conditions.extend(crate::planning::upgrade::conditions(inputs.replies, &inputs.observation.records));
    for (node, reply) in inputs.replies {
        let part = reply.as_ref().ok().and_then(|reply| reply.parts.get(MACHINE_PART));
        let Some(MachineHealth { now, mut faults }) = part.and_then(|part| MachineHealth::deserialize(part).ok())
        else {
            continue;
        };
        let subject = Subject { cluster, node };
        if let Some(offset) = clock_offset(now, asked) {
            faults.retain(|fault| *fault != MachineFault::UnsynchronisedClock);
            conditions.push(subject.of_clock_offset(offset));
        }
        faults.retain(|fault| !volumes.iter().any(|volume| volume.node == *node && is_shown_by(volume, fault)));
        conditions.extend(faults.iter().filter_map(|fault| subject.of_fault(fault)));
    }

    if !conditions.is_empty() {
        // The source of a mount may contain a password.
        let redactor = inputs.config.redactor.clone();
        for condition in &mut conditions {
            redactor.clean(&mut condition.cause);
            redactor.clean(&mut condition.remedy);
        }
    }

    // Without its silences, a status shows too much rather than nothing.
    match silences::Silences::of(&*inputs.config.store, cluster).current(inputs.observation.records.values()) {
        Ok(silences) => silences.iter().for_each(|silence| silence.apply(&mut conditions)),
        Err(error) => tracing::warn!(%cluster, "cannot read the silences: {}", muster_stdx::chain(&error)),
    }
    conditions
}

/// The conditions of a node's machine and volumes that are not healthy, the worst first.
pub(super) fn of_node<'a>(node: &NodeName, conditions: &'a [Condition]) -> Vec<&'a Condition> {
    let is_of_node = |condition: &Condition| match split(condition) {
        Some((_, name)) => name == node.as_str(),
        None => {
            condition.kind == ResourceKind::Volume
                && matches!(condition.state, HealthState::Warning | HealthState::Failed)
                && condition.name.ends_with(&format!("@{node}"))
        }
    };
    let mut found: Vec<&Condition> = conditions.iter().filter(|condition| is_of_node(condition)).collect();
    // A failed disk is the likely cause of a failed unit.
    found.sort_by_key(|condition| (std::cmp::Reverse(condition.state), condition.kind == ResourceKind::Host));
    found
}

/// The name of a machine's condition without its node, such as `disk/root`, and that node. The caller checks that the node
/// exists: the warnings that programs leave have the same kind.
pub fn split(condition: &Condition) -> Option<(String, &str)> {
    match (condition.kind, condition.name.rsplit_once('@')) {
        (ResourceKind::Disk | ResourceKind::Host, Some((name, node))) => {
            Some((format!("{}/{name}", condition.kind), node))
        }
        (ResourceKind::Host, None) => Some((REBOOT.to_owned(), &condition.name)),
        _ => None,
    }
}

/// The reverse of `split`.
fn join(name: &str, node: &NodeName) -> (ResourceKind, String) {
    match name.strip_prefix("disk/") {
        Some(disk) => (ResourceKind::Disk, format!("{disk}@{node}")),
        None if name == REBOOT => (ResourceKind::Host, node.to_string()),
        None => (ResourceKind::Host, format!("{}@{node}", name.trim_start_matches("host/"))),
    }
}

fn clock_offset(now: Timestamp, asked: &Range<Timestamp>) -> Option<SignedDuration> {
    let offset = now.duration_since(now.max(asked.start).min(asked.end));
    (offset.abs() > CLOCK_TOLERANCE).then_some(offset)
}

/// Whether the condition of the volume says the same.
fn is_shown_by(volume: &VolumeStatus, fault: &MachineFault) -> bool {
    let MachineFault::FileSystem(fault) = fault else { return false };
    fault.path == volume.mount
        && match fault.problem {
            // For a volume, full means no free byte.
            FileSystemProblem::Space { used_percent } => used_percent < 100 || volume.free_bytes == Some(0),
            ref other => matches!(other, FileSystemProblem::ReadOnly | FileSystemProblem::Missing { .. }),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_answer_is_no_wrong_clock() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let offsets =
            [40, 95, 130, 165, 200].map(|now| clock_offset(at(now), &(at(100)..at(160))).map(|it| it.as_secs()));
        assert_eq!(offsets, [Some(-60), None, None, None, Some(40)]);
    }

    #[test]
    fn a_fault_of_a_later_agent_hides_no_other() {
        let faults = r#"[{"kind": "fan", "speed": 0}, {"kind": "unsynchronised_clock"}]"#;
        let faults: Vec<MachineFault> = serde_json::from_str(faults).unwrap();
        assert_eq!(faults, [MachineFault::Other, MachineFault::UnsynchronisedClock]);
    }
}
