//! Follows up the faults of machines that the last observation had. Agents report only faults, so one that is no longer
//! listed has either ended, or cannot be seen.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{Condition, HealthState, StatusDocument};
use muster_engine::machine_conditions::split;
use muster_types::ResourceKind;

const LAST_SEEN: &str = "when its node last answered: ";

pub(super) fn follow_up(status: &mut StatusDocument, known: &[Condition]) {
    let faults = known.iter().filter(|known| known.needs_attention());
    let faults: Vec<_> = faults.filter_map(|fault| Some((fault, split(fault)?.1))).collect();
    if faults.is_empty() {
        return;
    }
    let states: BTreeMap<_, _> = status.conditions.iter().map(|found| (found.key(), found.state)).collect();
    let answering: BTreeSet<_> =
        status.nodes.iter().filter(|node| node.agent.is_some()).map(|node| node.name.as_str()).collect();

    let mut added = Vec::new();
    for (fault, node) in faults.into_iter().filter(|(fault, _)| !states.contains_key(&fault.key())) {
        if answering.contains(node) {
            added.push(Condition::new(fault.kind, &fault.name, HealthState::Healthy, "the fault has ended"));
        } else if states.get(&(ResourceKind::Node, node)).is_some_and(|state| *state != HealthState::Inactive) {
            let cause = format!("{LAST_SEEN}{}", fault.cause.trim_start_matches(LAST_SEEN));
            added.push(Condition { cause, remedy: String::new(), ..fault.clone() });
        }
    }
    status.conditions.extend(added);
}
