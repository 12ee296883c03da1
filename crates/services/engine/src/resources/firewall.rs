//! Plans the rules that the nodes need in the firewalls of existing hosts, or names their ports if the file does not allow changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::future::join_all;
use muster_api::{AGENT_PORT, GOSSIP_PORT};
use muster_doc::Tree;
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_provider::{ExistingHosts, HostFirewall, HostRule};
use muster_types::{NodeName, ResourceKind, fold_names};

use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::planning::prepared::Prepared;
use crate::run::RunContext;
use crate::{EngineConfig, EngineError};

const LATE: &str = "no answer in time";

#[derive(Default)]
pub(super) struct FirewallPlan {
    pub(super) changes: Vec<ResourceChange>,
    pub(super) orders: Vec<FirewallOrder>,
    pub(super) warnings: Vec<String>,
}

/// Rules to add to the firewall of a host, or to remove from it.
pub(crate) struct FirewallOrder {
    node: NodeName,
    host: Tree,
    rules: BTreeSet<HostRule>,
    pub(super) removes: bool,
}

/// Hosts whose firewall Muster may not change are asked only before they join, and when a node leaves that earlier rules may admit,
/// so that other plans need no log-in.
pub(super) async fn plan(config: &EngineConfig, prepared: &Prepared) -> FirewallPlan {
    let mut plan = FirewallPlan::default();
    let Some(hosts) = config.providers.existing_hosts() else { return plan };
    let new = prepared.plan.actions().iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    let new: BTreeSet<&NodeName> = new.map(|action| &action.node).collect();
    let on_hosts = prepared.desired.iter().filter_map(|node| Some((node, host_of(node)?)));
    let has_leaving = prepared.plan.actions().iter().any(|action| action.verb.is_destructive());
    let asked = on_hosts.filter(|(node, host)| has_leaving || new.contains(&node.name) || hosts.opens_firewall(host));
    let answers = join_all(asked.map(async |(node, host)| {
        // firewalld needs about ten calls, each of which starts Python.
        let answer = tokio::time::timeout(config.limits.list * 4, hosts.firewall(host)).await;
        (node, host, answer.map_err(|_| LATE.to_owned()).and_then(|it| it.map_err(|error| error.message)))
    }))
    .await;
    let read = answers.iter().filter_map(|(node, _, answer)| Some((&node.name, answer.as_ref().ok()?.address)));
    let peers = Peers::new(prepared, &new, &read.collect());
    let mut warned: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (node, host, answer) in &answers {
        let is_new = new.contains(&node.name);
        if let Ok(firewall) = answer {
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
            Err(reason) if hosts.opens_firewall(host) || reason == LATE => {
                format!("the firewall is not checked: {reason}")
            }
            Ok(_) | Err(_) => continue,
        };
        warned.entry(warning).or_default().push(node.name.as_str());
    }
    plan.warnings.extend(warned.into_iter().map(|(warning, nodes)| format!("{}: {warning}", fold_names(nodes))));
    plan
}

/// The addresses of the nodes that the cluster is to have.
struct Peers<'a> {
    names: BTreeMap<IpAddr, &'a NodeName>,
    /// False if one is unknown, so that no rule can be called unused.
    is_complete: bool,
    /// Whether they are those of a VPN.
    has_vpn: bool,
}

impl<'a> Peers<'a> {
    fn new(prepared: &'a Prepared, new: &BTreeSet<&NodeName>, read: &BTreeMap<&NodeName, IpAddr>) -> Self {
        let mut peers = Self { names: BTreeMap::new(), is_complete: true, has_vpn: false };
        if let Some(vpn) = &prepared.vpn.wanted {
            let names = vpn.members.iter().map(|(name, member)| (member.address.into(), name)).collect();
            return Self { names, has_vpn: true, ..peers };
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

    /// The rules that a node needs.
    fn rules(&self, node: &DesiredNode, firewall: &HostFirewall) -> BTreeSet<HostRule> {
        let sources = self.names.iter().filter(|(address, name)| **address != firewall.address && **name != &node.name);
        let ports = || ports(node, self.has_vpn);
        sources.flat_map(|(&from, _)| ports().map(move |(protocol, port)| HostRule { from, protocol, port })).collect()
    }

    fn traffic(&self, rules: &BTreeSet<HostRule>) -> String {
        let from =
            rules.iter().map(|rule| self.names.get(&rule.from).map_or(rule.from.to_string(), ToString::to_string));
        let from: BTreeSet<String> = from.collect();
        let ports = describe(rules.iter().map(|rule| (rule.protocol, rule.port)));
        format!("{ports} from {}", fold_names(from.iter().map(String::as_str)))
    }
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

fn listed(verb: ResourceVerb, node: &DesiredNode, firewall: &HostFirewall, reason: String) -> ResourceChange {
    let name = format!("{}/{}", node.name, firewall.program.as_deref().unwrap_or("inactive"));
    ResourceChange::new(verb, ResourceKind::Firewall, name, reason)
}

/// Recipes and groups do not say which protocol their ports have.
fn ports(node: &DesiredNode, has_vpn: bool) -> impl Iterator<Item = (&'static str, u16)> {
    let both = node.recipes.ports.iter().copied().chain([GOSSIP_PORT]);
    let both = both.flat_map(|port| HostRule::PROTOCOLS.map(|protocol| (protocol, port)));
    both.chain([("tcp", AGENT_PORT), ("tcp", muster_failover::PORT)])
        .chain(has_vpn.then_some(("udp", muster_wireguard::PROBE_PORT)))
}

/// `TCP 7374, 7376 and UDP 7376`
fn describe(ports: impl Iterator<Item = (&'static str, u16)>) -> String {
    let mut by_protocol: BTreeMap<&str, BTreeSet<u16>> = BTreeMap::new();
    for (protocol, port) in ports {
        by_protocol.entry(protocol).or_default().insert(port);
    }
    let parts = by_protocol.into_iter().map(|(protocol, ports)| {
        format!("{} {}", protocol.to_uppercase(), ports.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    });
    parts.collect::<Vec<_>>().join(" and ")
}

/// All hosts at once. One that fails is reported, and the next plan has its rules again.
pub(super) async fn carry_out(context: RunContext<'_>, orders: Vec<FirewallOrder>) -> Result<(), EngineError> {
    let Some(hosts) = context.config.providers.existing_hosts().filter(|_| !orders.is_empty()) else { return Ok(()) };
    context.hold.check()?;
    for removes in [false, true] {
        let changes = orders.iter().filter(|order| order.removes == removes).map(|order| change(context, hosts, order));
        join_all(changes).await;
    }
    Ok(())
}

async fn change(context: RunContext<'_>, hosts: &dyn ExistingHosts, order: &FirewallOrder) {
    let FirewallOrder { node, host, rules, removes } = order;
    let call = if *removes { hosts.remove_firewall_rules(host, rules) } else { hosts.add_firewall_rules(host, rules) };
    let reason = match tokio::time::timeout(context.config.limits.provider_call, call).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => LATE.to_owned(),
    };
    context.emitter.warn(Some(node), format!("its firewall is not up to date: {reason}; run `muster up` again")).await;
}
