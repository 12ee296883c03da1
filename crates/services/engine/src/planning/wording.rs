//! Adds to a plan what only its text shows: the names of hosts, and what the steps of each node do.

use std::collections::BTreeMap;

use muster_cloudinit::{Edit, parse_document};
use muster_plan::{Action, Plan, Verb};
use muster_store::Reading;
use muster_types::NodeName;

use crate::report::file_changes::Comparison;
use crate::{DesiredState, Engine, Prepared};

const INSTALLS_AGENT: &str = "installs Muster's agent, which runs as root";

/// For machines that exist already. Adding a host is an edit from nothing, in which all steps run.
pub(crate) fn effects(
    engine: &Engine,
    desired_state: &dyn DesiredState,
    prepared: &Prepared,
) -> BTreeMap<NodeName, Vec<String>> {
    let reading = desired_state.reading();
    let is_edit = |action: &&Action| match action.verb {
        Verb::Create => reading.host_of(&action.node).is_some(),
        Verb::Configure | Verb::Start => !action.steps.is_empty(),
        Verb::Keep | Verb::Replace | Verb::Remove => false,
    };
    let edited: Vec<&Action> = prepared.plan.actions().iter().filter(is_edit).collect();
    if edited.is_empty() {
        return BTreeMap::new();
    }

    let comparison = Comparison::new(engine, desired_state, prepared);
    let of_node = |action: &Action| {
        let applied = comparison.applied(&action.node, action.verb);
        let rendered = comparison.rendered(&action.node, 0)?;
        let wanted = parse_document(&rendered.document).ok()?.steps;
        let is_new = action.verb == Verb::Create;
        let running =
            if is_new { wanted.iter().map(|step| step.id.to_string()).collect() } else { action.steps.clone() };

        let edit = Edit { applied: &applied, wanted: &wanted, running: &running, recipes: &rendered.origins.recipes };
        let mut phrases = Vec::from_iter(is_new.then(|| INSTALLS_AGENT.to_owned()));
        phrases.extend(edit.summary());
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
