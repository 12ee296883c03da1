//! Words the changes of port filters as entries of a plan, each once for all nodes that it concerns. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::port_filter::Source;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::{ResourceKind, fold_names};

use super::{FilterChange, Machine};
use crate::compile::sections::admissions::{describe, is_everybody};
use crate::inspect::foreign_data::host_of;

const ADMIT_EVERYBODY: &str = "name the ports under `admit` with `from: everybody`";

pub(super) fn of(filter_changes: &[FilterChange]) -> Vec<ResourceChange> {
    let mut changes = Vec::new();
    let mut shared: BTreeMap<String, (Risk, Vec<&str>)> = BTreeMap::new();
    for change in filter_changes {
        let name = &change.node.name;
        if let Some(reason) = refusal(change) {
            changes.push(ResourceChange { is_refused: true, ..entry(name.as_str(), reason).on(name) });
            continue;
        }
        for (reason, risk) in effects(change) {
            shared.entry(reason).or_insert((risk, Vec::new())).1.push(name.as_str());
        }
    }
    changes.extend(shared.into_iter().map(|(reason, (risk, nodes))| entry(&fold_names(nodes), reason).with_risk(risk)));
    changes
}

fn entry(nodes: &str, reason: String) -> ResourceChange {
    ResourceChange::new(ResourceVerb::Update, ResourceKind::Firewall, format!("{nodes}/ports"), reason)
}

fn refusal(FilterChange { node, losses, machine, .. }: &FilterChange) -> Option<String> {
    let Machine::Probed { can_filter, sshd_ports, .. } = machine else { return None };
    if let Some(port) = sshd_ports.iter().find(|port| losses.contains_key(*port)) {
        return Some(format!(
            "sshd listens on port {port}, which a recipe would close; move sshd, or {ADMIT_EVERYBODY}"
        ));
    }
    let needs_filter = host_of(node).is_none() && !node.recipes.backups.is_local;
    (needs_filter && !can_filter).then(|| format!("the machine cannot use nftables; to go without, {ADMIT_EVERYBODY}"))
}

fn effects(FilterChange { node, losses, gains, first_forgeable, machine }: &FilterChange) -> Vec<(String, Risk)> {
    let is_exposed = !node.recipes.backups.is_local;
    if matches!(machine, Machine::Probed { can_filter: false, .. }) {
        let reason = format!("the machine cannot use nftables, so everybody reaches {}", ports(losses.keys().copied()));
        return Vec::from_iter(is_exposed.then_some((reason, Risk::OPENS_ACCESS)));
    }

    let is_in_use = |port: &u16| match machine {
        Machine::New => false,
        Machine::Unknown => true,
        Machine::Probed { listening, .. } => listening.contains(port),
    };
    let mut effects = Vec::new();
    for (sources, numbers) in by_sources(losses.iter().filter(|(port, _)| is_in_use(port))) {
        let reason = if is_everybody(sources) {
            format!("machines outside the cluster lose access to {}, unless `admit` names them", ports(numbers))
        } else {
            format!("no more access to {} from {}", ports(numbers), describe(sources))
        };
        effects.push((reason, Risk::INTERRUPTS_WORK));
    }
    let unused: Vec<u16> = losses.keys().filter(|port| !is_in_use(port)).copied().collect();
    if !unused.is_empty() {
        let reason = format!("only the cluster, and the machines that `admit` names, reach {}", ports(unused));
        effects.push((reason, Risk::NONE));
    }
    for (sources, numbers) in by_sources(gains.iter()) {
        effects.push((format!("new access to {} from {}", ports(numbers), describe(sources)), Risk::OPENS_ACCESS));
    }

    let forgeable = node.recipes.port_access.forgeable.iter();
    for (port, what) in forgeable.filter(|(port, _)| is_exposed && first_forgeable.contains(*port)) {
        let reason = format!("a machine that forges the address of a node reaches port {port} without a login: {what}");
        effects.push((reason, Risk::OPENS_ACCESS));
    }
    effects
}

fn by_sources<'a>(
    changes: impl Iterator<Item = (&'a u16, &'a BTreeSet<Source>)>,
) -> BTreeMap<&'a BTreeSet<Source>, Vec<u16>> {
    let mut grouped: BTreeMap<_, Vec<u16>> = BTreeMap::new();
    for (port, sources) in changes {
        grouped.entry(sources).or_default().push(*port);
    }
    grouped
}

/// `port 80`, or `ports 80, 443`.
fn ports(numbers: impl IntoIterator<Item = u16>) -> String {
    let numbers: Vec<String> = numbers.into_iter().map(|port| port.to_string()).collect();
    format!("{} {}", if numbers.len() == 1 { "port" } else { "ports" }, numbers.join(", "))
}
