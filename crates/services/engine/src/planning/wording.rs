//! Adds to a plan what only its text shows: the names of hosts, and what the steps of each node do.

use std::collections::BTreeMap;

use muster_cloudinit::{Edit, parse_document};
use muster_plan::{Action, Plan, Verb};
use muster_store::Reading;
use muster_types::NodeName;

use crate::report::file_changes::Comparison;
use crate::{DesiredState, Engine, Prepared};

/// For the nodes that keep their machines.
pub(crate) fn effects(
    engine: &Engine,
    desired_state: &dyn DesiredState,
    prepared: &Prepared,
) -> BTreeMap<NodeName, Vec<String>> {
    let is_edit = |action: &&Action| matches!(action.verb, Verb::Configure | Verb::Start) && !action.steps.is_empty();
    let edited: Vec<&Action> = prepared.plan.actions().iter().filter(is_edit).collect();
    if edited.is_empty() {
        return BTreeMap::new();
    }

    let comparison = Comparison::new(engine, desired_state, prepared);
    let of_node = |action: &Action| {
        let applied = comparison.applied(&action.node, action.verb);
        let rendered = comparison.rendered(&action.node, 0)?;
        let wanted = parse_document(&rendered.document).ok()?.steps;
        let phrases =
            Edit { applied: &applied, wanted: &wanted, running: &action.steps, recipes: &rendered.origins.recipes }
                .summary();
        Some((action.node.clone(), phrases.iter().map(|phrase| comparison.cleaned(phrase)).collect()))
    };
    edited.into_iter().filter_map(of_node).collect()
}

/// The hosts of nodes that leave are only among the `current` ones.
pub(crate) fn with_host_names(plan: Plan, file: &Reading, current: &Reading) -> Plan {
    plan.with_host_names(|action| {
        let reading = if action.verb == Verb::Remove { current } else { file };
        reading.host_of(&action.node).map(str::to_owned)
    })
}
