//! Plans the changes of port filters: asks before a port that is in use closes or opens, and where none can be filtered.

mod entries;
mod first_machines;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use muster_api::Condition;
use muster_api::port_filter::{FILE, PortFilter, Source};
use muster_cloudinit::Document;
use muster_plan::{Action, ResourceChange, Verb};

use super::resource::{HealthInputs, PlanInputs, RemovalInputs, Resource, ResourcePlan, WithNodes};
use crate::EngineError;
use crate::agents::script::{Access, NodeScript};
use crate::compile::DesiredNode;
use crate::compile::sections::admissions::{CAN_FILTER, beyond, everybody};
use crate::inspect::foreign_data::host_of;
use crate::planning::prepared::Prepared;
use crate::stored::{self, Applied};

const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct PortFilters;

/// How the filter of one node changes.
pub(super) struct FilterChange {
    node: DesiredNode,
    /// The networks that lose their access, by port.
    losses: BTreeMap<u16, BTreeSet<Source>>,
    /// The networks that gain it, by port.
    gains: BTreeMap<u16, BTreeSet<Source>>,
    /// The forgeable ports that no node of the cluster has filtered so far.
    first_forgeable: BTreeSet<u16>,
    machine: Machine,
}

/// What is known about the machine of a node.
enum Machine {
    /// It does not exist yet.
    New,
    Unknown,
    Probed {
        can_filter: bool,
        sshd_ports: BTreeSet<u16>,
        listening: BTreeSet<u16>,
    },
}

#[async_trait]
impl<'a> Resource<WithNodes<'a>> for PortFilters {
    type Seen = Vec<FilterChange>;

    async fn observe(&self, inputs: PlanInputs<'a>) -> Result<Self::Seen, EngineError> {
        let probes: Vec<_> =
            filter_changes(inputs.prepared).into_iter().map(|(it, verb)| with_probe(inputs, it, verb)).collect();
        Ok(stream::iter(probes).buffered(inputs.engine.config.concurrency_max).collect().await)
    }

    fn plan(&self, inputs: PlanInputs<'a>, seen: Self::Seen) -> Result<ResourcePlan, EngineError> {
        Ok(ResourcePlan::of([entries::of(&seen), first_machines::openings(inputs.prepared)].concat()))
    }

    async fn plan_removal(&self, _: RemovalInputs<'a>) -> Vec<ResourceChange> {
        // A filter is a step of its node's configuration.
        Vec::new()
    }

    async fn conditions(&self, _: HealthInputs<'a>) -> Vec<Condition> {
        // Agents repair their filters, and report a failure as a warning.
        Vec::new()
    }
}

fn filter_changes(prepared: &Prepared) -> Vec<(FilterChange, Verb)> {
    let nodes: BTreeMap<_, _> = prepared.desired.iter().map(|node| (&node.name, node)).collect();
    // The filter of a document that cannot be read does not count, so that the plan asks.
    let filtered_somewhere = LazyCell::new(|| -> BTreeSet<u16> {
        let records = nodes.keys().filter_map(|node| prepared.observation.records.get(*node));
        let filters = records.filter_map(|record| match stored::applied(record) {
            Applied::Known(document) => Some(filter_in(document)),
            Applied::Nothing | Applied::Unreadable => None,
        });
        filters.flat_map(|filter| filter.ports.into_keys()).collect()
    });

    let mut filter_changes = Vec::new();
    let is_changed = |action: &&Action| !action.extra && !matches!(action.verb, Verb::Keep | Verb::Remove);
    for action in prepared.plan.actions().iter().filter(is_changed) {
        let (Some(&node), Some(planned)) = (nodes.get(&action.node), prepared.edits.of(&action.node)) else { continue };
        let old = planned.edit.applied.as_ref().map(filter_in).unwrap_or_default();
        let new = filter_in(&planned.edit.next);
        let access = &node.recipes.port_access;
        let forgeable = access.forgeable.keys().filter(|port| new.ports.contains_key(*port));
        // A port that only `admit` has limited opens when that entry leaves the file.
        let opened = old.ports.keys().filter(|port| access.for_everybody.contains(port));
        let ports = access.unsafe_ports.iter().chain(opened).copied().collect();
        let (losses, gains) = (difference(&ports, &old, &new), difference(&ports, &new, &old));
        if losses.is_empty() && gains.is_empty() {
            continue;
        }
        let change = FilterChange {
            node: node.clone(),
            losses,
            gains,
            first_forgeable: forgeable.filter(|port| !filtered_somewhere.contains(*port)).copied().collect(),
            machine: Machine::New,
        };
        filter_changes.push((change, action.verb));
    }
    filter_changes
}

/// The networks that one filter admits and the other does not.
fn difference(ports: &BTreeSet<u16>, one: &PortFilter, other: &PortFilter) -> BTreeMap<u16, BTreeSet<Source>> {
    let sources = |filter: &PortFilter, port| filter.ports.get(port).cloned().unwrap_or_else(everybody);
    let differences = ports.iter().map(|port| (*port, beyond(&sources(one, port), &sources(other, port))));
    differences.filter(|(_, sources)| !sources.is_empty()).collect()
}

fn filter_in(document: &Document) -> PortFilter {
    document.file(FILE).and_then(|file| serde_json::from_slice(&file.content).ok()).unwrap_or_default()
}

async fn with_probe(inputs: PlanInputs<'_>, change: FilterChange, verb: Verb) -> FilterChange {
    if change.losses.is_empty() {
        return change;
    }
    let (config, prepared, node) = (&inputs.engine.config, inputs.prepared, &change.node);
    let is_new = matches!(verb, Verb::Create | Verb::Replace);
    let address = prepared.observation.machine(&node.name).and_then(|machine| machine.addresses.first());
    let address = address.filter(|_| !is_new && matches!(prepared.replies.get(&node.name), Some(Ok(_))));
    let link = address.map(|address| config.links.node(&node.name, *address));
    let was_configured = prepared.observation.records.get(&node.name).is_some_and(|record| record.document.is_some());

    let machine = match (&link, config.providers.existing_hosts().zip(host_of(node))) {
        (Some(link), _) => probe(Access::Agent(&**link)).await,
        (None, Some((hosts, host))) => probe(Access::Login(hosts, host)).await,
        (None, None) if is_new || !was_configured => Machine::New,
        (None, None) => Machine::Unknown,
    };
    FilterChange { machine, ..change }
}

async fn probe(access: Access<'_>) -> Machine {
    let script = muster_cloudinit::host::script(&[CAN_FILTER, include_str!("probe.sh")].concat());
    let Ok(answer) = NodeScript::new(&script, PROBE_TIMEOUT).stdout(access).await else { return Machine::Unknown };
    let ports = |kind: &str| answer.lines().filter_map(|line| line.strip_prefix(kind)?.trim().parse().ok()).collect();
    Machine::Probed {
        can_filter: !answer.lines().any(|line| line == "cannot_filter"),
        sshd_ports: ports("sshd"),
        listening: ports("listens"),
    }
}
