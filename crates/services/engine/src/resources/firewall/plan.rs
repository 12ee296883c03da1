//! Plans the rules that the nodes need in the firewalls of existing hosts, or names their ports if the file does not allow changes.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::Tree;
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_provider::HostFirewall;
use muster_types::{ResourceKind, fold_names};

use super::observe::{Firewalls, Peers, Unread, describe, new_nodes, ports};
use crate::EngineConfig;
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::planning::orders::FirewallOrder;
use crate::planning::prepared::Prepared;

#[derive(Default)]
pub(super) struct FirewallPlan {
    pub(super) changes: Vec<ResourceChange>,
    pub(super) orders: Vec<FirewallOrder>,
    pub(super) warnings: Vec<String>,
}

pub(super) fn plan(config: &EngineConfig, prepared: &Prepared, seen: &Firewalls) -> FirewallPlan {
    let mut plan = FirewallPlan::default();
    let Some(hosts) = config.providers.existing_hosts() else { return plan };
    let new = new_nodes(prepared);
    let answers = prepared.desired.iter().filter_map(|node| Some((node, host_of(node)?, seen.get(&node.name)?)));
    let answers: Vec<_> = answers.collect();
    let addresses = answers.iter().filter_map(|(node, _, answer)| Some((&node.name, answer.as_ref().ok()?.address)));
    let peers = Peers::new(prepared, &new, &addresses.collect());
    let mut warned: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (node, host, answer) in answers {
        let is_new = new.contains(&node.name);
        // An excluded host still listens on its former ports.
        if let Ok(firewall) = answer
            && !config.policy.excludes(&node.name)
        {
            plan.remove(node, host, firewall, &peers);
        }
        let hub = prepared.vpn.wanted.as_ref().filter(|vpn| is_new && vpn.is_hub(&node.name));
        if let (Some(vpn), Ok(HostFirewall { program: Some(program), .. })) = (hub, answer) {
            let warning = format!("{program} is active, and must admit UDP {} from all sites", vpn.settings.port);
            warned.entry(warning).or_default().push(node.name.as_str());
        }
        let warning = match answer {
            Ok(firewall @ HostFirewall { program: Some(program), .. }) if hosts.opens_firewall(host) => {
                plan.add(node, host, firewall, &peers, is_new);
                let denied = &peers.rules(node, firewall) & &firewall.denied;
                if denied.is_empty() {
                    continue;
                }
                format!("{program} has rules that deny {}; the nodes need this, so delete them", peers.traffic(&denied))
            }
            Ok(HostFirewall { program: Some(program), .. }) if is_new && prepared.desired.len() > 1 => format!(
                "{program} is active, and must admit {} from the other nodes; to let Muster open them, set \
                 `open_firewall: true` under `ssh`",
                describe(ports(node, peers.has_vpn))
            ),
            // A host that cannot be reached is reported by its own check.
            Err(reason) if hosts.opens_firewall(host) || matches!(reason, Unread::TimedOut) => {
                format!("the firewall is not checked: {reason}")
            }
            Ok(_) | Err(_) => continue,
        };
        warned.entry(warning).or_default().push(node.name.as_str());
    }
    plan.warnings.extend(warned.into_iter().map(|(warning, nodes)| format!("{}: {warning}", fold_names(nodes))));
    plan
}

impl FirewallPlan {
    fn add(&mut self, node: &DesiredNode, host: &Tree, firewall: &HostFirewall, peers: &Peers<'_>, is_new: bool) {
        let wanted = &peers.rules(node, firewall) - &firewall.denied;
        let added = &wanted - &firewall.present;
        if !added.is_empty() {
            // A port that is open to the other nodes is also meant for a new one.
            let to_peers = firewall.present.iter().filter(|rule| peers.names.contains_key(&rule.from));
            let open: BTreeSet<_> = to_peers.chain(&firewall.own).map(|rule| (rule.protocol, rule.port)).collect();
            let is_intended = is_new || added.iter().all(|rule| open.contains(&(rule.protocol, rule.port)));
            let change = listed(ResourceVerb::Add, node, firewall, format!("allow {}", peers.traffic(&added)));
            self.changes.push(change.with_risk(Risk::OPENS_ACCESS).intended_if(is_intended));
        }
        // A host that is claimed anew has lost the cluster's rules by then.
        if is_new || !added.is_empty() {
            let rules = if is_new { wanted } else { added };
            self.orders.push(FirewallOrder { node: node.name.clone(), host: host.clone(), rules, removes: false });
        }
    }

    fn remove(&mut self, node: &DesiredNode, host: &Tree, firewall: &HostFirewall, peers: &Peers<'_>) {
        let rules = &firewall.own - &peers.rules(node, firewall);
        if !rules.is_empty() && peers.is_complete {
            let reason = format!("no longer allow {}", peers.traffic(&rules));
            self.changes.push(listed(ResourceVerb::Remove, node, firewall, reason));
            self.orders.push(FirewallOrder { node: node.name.clone(), host: host.clone(), rules, removes: true });
        }
    }
}

pub(super) fn listed(
    verb: ResourceVerb,
    node: &DesiredNode,
    firewall: &HostFirewall,
    reason: String,
) -> ResourceChange {
    let name = format!("{}/{}", node.name, firewall.program.as_deref().unwrap_or("inactive"));
    ResourceChange::new(verb, ResourceKind::Firewall, name, reason)
}
