//! Adds to a plan what only its text shows: the names of hosts, and what the steps of each node do.

use std::collections::BTreeMap;

use muster_plan::{Action, Plan, Verb};
use muster_provider::{Machine, UNREACHABLE_TAG};
use muster_store::Reading;
use muster_types::{ClusterName, NodeName};

use crate::{DesiredState, EngineConfig, Prepared};

const INSTALLS_AGENT: &str = "installs Muster's agent, which runs as root";

/// Creating a node is an edit from nothing, in which all steps run.
pub(crate) fn effects(
    config: &EngineConfig,
    desired_state: &dyn DesiredState,
    prepared: &Prepared,
) -> BTreeMap<NodeName, Vec<String>> {
    let reading = desired_state.reading();
    let of_node = |action: &Action| {
        let planned = prepared.edits.of(&action.node)?;
        let running = match action.verb {
            Verb::Create => planned.edit.running.iter().map(ToString::to_string).collect(),
            Verb::Configure | Verb::Start if !action.steps.is_empty() => action.steps.clone(),
            Verb::Configure | Verb::Start | Verb::Keep | Verb::Replace | Verb::Remove => return None,
        };

        let adds_host = action.verb == Verb::Create && reading.host_of(&action.node).is_some();
        let mut phrases = Vec::from_iter(adds_host.then(|| INSTALLS_AGENT.to_owned()));
        phrases.extend(planned.edit.summary(&running, &planned.rendered.origins.recipes, &planned.answer.used_host()));
        Some((action.node.clone(), phrases.iter().map(|phrase| config.redactor.cleaned(phrase)).collect()))
    };
    prepared.plan.actions().iter().filter_map(of_node).collect()
}

/// The hosts of nodes that leave are only among the `current` ones.
pub(crate) fn with_host_names(plan: Plan, file: &Reading, current: &Reading) -> Plan {
    plan.with_host_names(|action| {
        let reading = if action.verb == Verb::Remove { current } else { file };
        reading.host_of(&action.node).map(str::to_owned)
    })
}

/// How the other nodes can be changed, if the host of this one does not answer.
pub(crate) fn ways_around(cluster: &ClusterName, node: &NodeName, machine: &Machine) -> Option<String> {
    machine.tags.contains_key(UNREACHABLE_TAG).then(|| {
        format!("if it stays off, run `muster node away {node} -c {cluster}`, or leave it out with `--limit '!{node}'`")
    })
}
