//! Plans what a cluster has in clouds besides machines: firewall rules, addresses, tags, and the remains of lost machines.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{CloudSummary, MachineCount, ResourceChange, ResourceVerb, Risk};
use muster_provider::{
    Abandoned, AbandonedPurpose, CloudLocation, CloudResources, FirewallRule, MachineChoice, MachineDifference,
    ProviderError, SecurityGroup, Tags,
};
use muster_types::{NodeName, ResourceKind, fold_names};

use super::observe::{CloudObservation, NewMachines};
use crate::inspect::made_from::is_as_wanted;
use crate::inspect::observe::MADE_FROM_TAG;
use crate::planning::extent::Extent;
use crate::planning::orders::{CloudCall, CloudOrder};
use crate::planning::prepared::Prepared;
use crate::{EngineConfig, EngineError};

#[derive(Default)]
pub(super) struct CloudPlan {
    pub(super) changes: Vec<ResourceChange>,
    pub(super) summaries: Vec<CloudSummary>,
    pub(super) orders: Vec<CloudOrder>,
    pub(super) warnings: Vec<String>,
}

/// One provider while it is planned.
#[derive(Clone, Copy)]
struct Target<'a> {
    provider: &'a str,
    cloud: &'a dyn CloudResources,
    has_machines: bool,
    extent: Extent,
}

pub(super) fn plan(
    config: &EngineConfig,
    prepared: &Prepared,
    clouds: Vec<CloudObservation>,
) -> Result<CloudPlan, EngineError> {
    let mut plan = CloudPlan::default();
    for seen in clouds {
        let selected = config.providers.named(&seen.provider)?;
        let Some(cloud) = selected.capabilities().cloud_resources else { continue };
        let provider = selected.name();
        let target = Target { provider, cloud, has_machines: seen.has_machines, extent: prepared.overrides.extent };
        plan.add(target, seen);
        if target.extent != Extent::Nodes {
            plan.add_updates(config, target, prepared)
                .map_err(EngineError::provider(provider, "compare its machines with the file"))?;
        }
    }
    // Access that both the old and the new rules allow is never closed in between.
    plan.orders.sort_by_key(CloudOrder::closes_access);
    Ok(plan)
}

impl CloudPlan {
    fn add(&mut self, target: Target<'_>, seen: CloudObservation) {
        for group in seen.groups {
            if group.id.is_none() || !target.has_machines || target.extent != Extent::Nodes {
                self.add_rules(target, &group);
            }
        }
        if let Some(new) = seen.new_machines {
            self.add_machines(target, new);
        }
        self.warnings.extend(seen.warnings.into_iter().map(|warning| format!("{}: {warning}", target.provider)));
        self.add_abandoned(target, seen.abandoned);
    }

    /// For the machines that stay.
    fn add_updates(
        &mut self,
        config: &EngineConfig,
        target: Target<'_>,
        prepared: &Prepared,
    ) -> Result<(), ProviderError> {
        let leaving = prepared.plan.actions().iter().filter(|action| action.verb.is_destructive());
        let leaving: BTreeSet<&NodeName> = leaving.map(|action| &action.node).collect();
        let mut warned: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for node in prepared.desired.iter().filter(|node| config.policy.asks_for(&node.name)) {
            let Some(machine) = prepared.observation.machine(&node.name) else { continue };
            let selected = config.providers.of(&machine.id);
            if selected.name() != target.provider || node.provider != target.provider || leaving.contains(&node.name) {
                continue;
            }
            let MachineDifference { changes, opens_access, warning } =
                target.cloud.difference(machine, node.settings.as_ref())?;
            if let Some(warning) = warning {
                warned.entry(warning).or_default().push(node.name.as_str());
            }
            let recorded = prepared.observation.records.get(&node.name).map_or("", |record| &record.machine_hash);
            // A machine whose replacement is held back must not seem to match the file afterwards.
            if changes.is_empty() || !is_as_wanted(node, Some(machine), recorded) {
                continue;
            }
            let change =
                ResourceChange::new(ResourceVerb::Update, ResourceKind::Node, node.name.as_str(), changes.join("; "));
            self.changes.push(change.with_risk(Risk::OPENS_ACCESS.only_if(opens_access)));
            let tags = Tags::from([(MADE_FROM_TAG.to_owned(), node.machine_hash.clone())]);
            let call = CloudCall::Update {
                node: node.name.clone(),
                machine: selected.own_id(&machine.id),
                settings: node.settings.clone(),
                tags,
            };
            self.orders.push(CloudOrder { provider: target.provider.to_owned(), call });
        }
        self.warnings.extend(warned.into_iter().map(|(warning, nodes)| format!("{}: {warning}", fold_names(nodes))));
        Ok(())
    }

    fn add_rules(&mut self, target: Target<'_>, group: &SecurityGroup) {
        let SecurityGroup { name, id, present, wanted } = group;
        let (added, removed) = (wanted - present, present - wanted);
        let entry = |verb, reason: String| {
            let change =
                ResourceChange::new(verb, ResourceKind::Firewall, format!("{}/{name}", target.provider), reason);
            change.intended_if(id.is_none() || !target.has_machines)
        };
        if id.is_none() && wanted.is_empty() {
            self.changes.push(entry(ResourceVerb::Add, "a security group without rules".to_owned()));
        }
        for (from, traffic) in by_source(&added) {
            let risk = Risk::OPENS_ACCESS.only_if(from.is_some());
            self.changes.push(entry(ResourceVerb::Add, format!("allow {traffic}")).with_risk(risk));
        }
        for traffic in by_source(&removed).into_values() {
            let reason = format!("no longer allow {traffic}");
            self.changes.push(entry(ResourceVerb::Remove, reason).with_risk(Risk::INTERRUPTS_WORK));
        }
        let Some(id) = id else { return };
        let added = added.into_iter().map(|rule| CloudCall::AddRule { group: id.clone(), rule });
        let removed = removed.into_iter().map(|rule| CloudCall::RemoveRule { group: id.clone(), rule });
        self.orders.extend(added.chain(removed).map(|call| CloudOrder { provider: target.provider.to_owned(), call }));
    }

    fn add_machines(&mut self, target: Target<'_>, new: NewMachines) {
        let mut types: BTreeMap<String, usize> = BTreeMap::new();
        let mut networks: BTreeMap<(String, bool, Vec<String>), usize> = BTreeMap::new();
        for (MachineChoice { machine_type, network, has_public_address, security_groups }, count) in new.choices {
            *types.entry(machine_type).or_default() += count;
            *networks.entry((network, has_public_address, security_groups)).or_default() += count;
        }
        for ((network, is_public, groups), count) in networks {
            let kind = if is_public { "public" } else { "private" };
            let noun = if count == 1 { "address" } else { "addresses" };
            let groups =
                if groups.is_empty() { String::new() } else { format!(", open as {} allow", groups.join(", ")) };
            let reason = format!("gets {count} {kind} {noun} for new machines{groups}");
            let change = ResourceChange::new(ResourceVerb::Update, ResourceKind::Network, network, reason);
            self.changes.push(change.with_risk(Risk::OPENS_ACCESS.only_if(is_public)).intended_if(true));
        }
        let CloudLocation { account, region } = new.location;
        let machines = types.into_iter().map(|(machine_type, count)| MachineCount { count, machine_type }).collect();
        self.summaries.push(CloudSummary { provider: target.provider.to_owned(), account, region, machines });
    }

    fn add_abandoned(&mut self, target: Target<'_>, mut found: Result<Vec<Abandoned>, ProviderError>) {
        if let Ok(found) = &mut found {
            let kept: Vec<Abandoned> =
                found.extract_if(.., |found| found.purpose == AbandonedPurpose::DataDisk).collect();
            self.orders.extend(
                kept.into_iter()
                    .map(|disk| CloudOrder { provider: target.provider.to_owned(), call: CloudCall::ReportKept(disk) }),
            );
            if found.is_empty() {
                return;
            }
            self.changes.extend(found.iter().map(of_abandoned));
        }
        self.orders.push(CloudOrder { provider: target.provider.to_owned(), call: CloudCall::RemoveAbandoned(found) });
    }
}

/// `TCP 22, TCP 7374 from 192.0.2.0/24` for each source.
fn by_source(rules: &BTreeSet<FirewallRule>) -> BTreeMap<Option<&str>, String> {
    let mut ports: BTreeMap<Option<&str>, Vec<String>> = BTreeMap::new();
    for rule in rules {
        let protocol = rule.protocol().to_uppercase();
        let port = rule.port.map_or_else(|| "all traffic".to_owned(), |port| format!("{protocol} {port}"));
        ports.entry(rule.from.as_deref()).or_default().push(port);
    }
    let described = ports.into_iter();
    described
        .map(|(from, ports)| (from, format!("{} from {}", ports.join(", "), from.unwrap_or("the nodes"))))
        .collect()
}

pub(super) fn traffic(rules: &BTreeSet<FirewallRule>) -> String {
    by_source(rules).into_values().collect::<Vec<_>>().join(" and ")
}

pub(super) fn of_abandoned(Abandoned { resource, purpose }: &Abandoned) -> ResourceChange {
    let kind = if *purpose == AbandonedPurpose::Address { ResourceKind::Network } else { ResourceKind::Disk };
    ResourceChange::new(ResourceVerb::Remove, kind, resource.to_string(), "its machine is gone")
        .with_risk(Risk::LOSES_DATA.only_if(*purpose == AbandonedPurpose::DataDisk))
}
