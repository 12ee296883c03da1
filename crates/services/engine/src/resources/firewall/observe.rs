//! Reads the firewall of a host, and determines the rules that its node needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use muster_api::{AGENT_PORT, GOSSIP_PORT};
use muster_doc::Tree;
use muster_plan::Verb;
use muster_provider::{ExistingHosts, HostFirewall, HostRule};
use muster_types::{NodeName, fold_names};

use crate::EngineConfig;
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::inspect::observe::Observation;
use crate::planning::prepared::Prepared;
use crate::providers::vpn::Network;

pub(crate) const LATE: &str = "no answer in time";

/// Why the rules of a host are unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unread {
    #[error("{LATE}")]
    TimedOut,
    #[error("{0}")]
    Failed(String),
}

pub(super) type Firewalls = BTreeMap<NodeName, Result<HostFirewall, Unread>>;

/// Hosts whose firewall Muster may not change are asked only before they join, and when a node leaves that earlier
/// rules may admit, so that other plans need no log-in.
pub(super) async fn for_plan(config: &EngineConfig, prepared: &Prepared) -> Firewalls {
    let Some(hosts) = config.providers.existing_hosts() else { return Firewalls::new() };
    let new = new_nodes(prepared);
    let on_hosts = prepared.desired.iter().filter_map(|node| Some((node, host_of(node)?)));
    let has_leaving = prepared.plan.actions().iter().any(|action| action.verb.is_destructive());
    let asked = on_hosts.filter(|(node, host)| has_leaving || new.contains(&node.name) || hosts.opens_firewall(host));

    // firewalld needs about ten calls, each of which starts Python.
    let limit = config.limits.list * 4;
    let answers = join_all(asked.map(async |(node, host)| (node.name.clone(), read(hosts, host, limit).await))).await;
    answers.into_iter().collect()
}

pub(super) fn new_nodes(prepared: &Prepared) -> BTreeSet<&NodeName> {
    let new = prepared.plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    new.map(|action| &action.node).collect()
}

/// Logs in to the host.
pub(crate) async fn read(hosts: &dyn ExistingHosts, host: &Tree, limit: Duration) -> Result<HostFirewall, Unread> {
    let answer = tokio::time::timeout(limit, hosts.firewall(host)).await;
    answer.map_err(|_| Unread::TimedOut)?.map_err(|error| Unread::Failed(error.message))
}

/// The addresses of the nodes that the cluster is to have.
pub(super) struct Peers<'a> {
    pub(super) names: BTreeMap<IpAddr, &'a NodeName>,
    /// False if one is unknown, so that no rule can be called unused.
    pub(super) is_complete: bool,
    /// Whether they are those of a VPN.
    pub(super) has_vpn: bool,
}

impl<'a> Peers<'a> {
    pub(super) fn new(prepared: &'a Prepared, new: &BTreeSet<&NodeName>, read: &BTreeMap<&NodeName, IpAddr>) -> Self {
        let mut peers = Self { names: BTreeMap::new(), is_complete: true, has_vpn: false };
        if let Some(vpn) = &prepared.vpn.wanted {
            return Self::in_vpn(vpn);
        }
        for DesiredNode { name, .. } in &prepared.desired {
            let machine = prepared.observation.machine(name).filter(|_| !new.contains(name));
            match read.get(name).or_else(|| machine?.addresses.first()) {
                Some(address) => drop(peers.names.insert(*address, name)),
                None => peers.is_complete = false,
            }
        }
        // Nodes that the file no longer has may stay, if they are protected or not selected.
        let leaving = prepared.plan.actions().iter().filter(|action| action.verb.is_destructive());
        let leaving: BTreeSet<&NodeName> = leaving.map(|action| &action.node).collect();
        for name in prepared.observation.records.keys().filter(|name| !leaving.contains(name)) {
            let address = prepared.observation.machine(name).and_then(|machine| machine.addresses.first());
            peers.names.extend(address.filter(|_| !read.contains_key(name)).map(|address| (*address, name)));
        }
        peers
    }

    /// The nodes that the cluster has now.
    pub(super) fn current(observation: &'a Observation, vpn: Option<&'a Network>) -> Self {
        if let Some(vpn) = vpn.filter(|vpn| !vpn.is_ending) {
            return Self::in_vpn(vpn);
        }
        let nodes = observation.records.keys();
        let names: BTreeMap<_, _> =
            nodes.filter_map(|name| Some((*observation.machine(name)?.addresses.first()?, name))).collect();
        Self { is_complete: names.len() == observation.records.len(), names, has_vpn: false }
    }

    fn in_vpn(vpn: &'a Network) -> Self {
        let names = vpn.members.iter().map(|(name, member)| (member.address.into(), name)).collect();
        Self { names, is_complete: true, has_vpn: true }
    }

    /// The rules that a node needs.
    pub(super) fn rules(&self, node: &DesiredNode, firewall: &HostFirewall) -> BTreeSet<HostRule> {
        let sources = self.names.iter().filter(|(address, name)| **address != firewall.address && **name != &node.name);
        let widened = |(protocol, port)| (protocol, if firewall.opens_all_ports { HostRule::ALL_PORTS } else { port });
        let ports = || ports(node, self.has_vpn).map(widened);
        sources.flat_map(|(&from, _)| ports().map(move |(protocol, port)| HostRule { from, protocol, port })).collect()
    }

    pub(super) fn traffic(&self, rules: &BTreeSet<HostRule>) -> String {
        let from =
            rules.iter().map(|rule| self.names.get(&rule.from).map_or(rule.from.to_string(), ToString::to_string));
        let from: BTreeSet<String> = from.collect();
        let ports = describe(rules.iter().map(|rule| (rule.protocol, rule.port)));
        format!("{ports} from {}", fold_names(from.iter().map(String::as_str)))
    }
}

/// Recipes and groups do not say which protocol their ports have.
pub(crate) fn ports(node: &DesiredNode, has_vpn: bool) -> impl Iterator<Item = (&'static str, u16)> {
    let both = node.recipes.ports.iter().copied().chain([GOSSIP_PORT]);
    let both = both.flat_map(|port| HostRule::PROTOCOLS.map(|protocol| (protocol, port)));
    both.chain([("tcp", AGENT_PORT), ("tcp", muster_failover::PORT)])
        .chain(has_vpn.then_some(("udp", muster_wireguard::PROBE_PORT)))
}

/// `TCP 7374, 7376 and UDP 7376`
pub(super) fn describe(ports: impl Iterator<Item = (&'static str, u16)>) -> String {
    let mut by_protocol: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
    for (protocol, port) in ports {
        by_protocol.entry(protocol).or_default().insert(port);
    }
    let shown = |port: u16| if port == HostRule::ALL_PORTS { "1-65535".to_owned() } else { port.to_string() };
    let parts = by_protocol.into_iter().map(|(protocol, ports)| {
        format!("{} {}", protocol.to_uppercase(), ports.into_iter().map(shown).collect::<Vec<_>>().join(", "))
    });
    parts.collect::<Vec<_>>().join(" and ")
}
