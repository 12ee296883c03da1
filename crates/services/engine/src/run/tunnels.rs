//! Registers the tunnels of nodes in the record of the VPN, and sends the nodes their peers.
#![expect(clippy::disallowed_methods, reason = "these are steps of an approved run")]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use muster_provider::{Machine, PUBLIC_ADDRESS_TAG};
use muster_types::{InterfaceAddress, NodeName, is_announceable};
use muster_wireguard::{INTERFACE, KEY, PublicKey, with_port};

use crate::EngineConfig;
use crate::agents::link::LinkError;
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::providers::vpn::network::TunnelEnd;
use crate::providers::vpn::{INVITED, Network, Vpn, site_address};
use crate::run::fault::Fault;

pub(crate) const RECORD: &str = "record the VPN";

type Key = (PublicKey, Vec<InterfaceAddress>);

pub(crate) fn endpoints_for(vpn: &Vpn, node: &NodeName) -> String {
    let config = vpn.known().and_then(|network| network.config_for(node));
    config.iter().flat_map(|config| config.endpoints().cloned()).collect::<Vec<_>>().join(", ")
}

pub(crate) fn no_answer(endpoints: &str, time: Duration) -> Fault {
    let message = format!("no hub of the VPN has answered within {} s at {endpoints}", time.as_secs());
    Fault::timeout(
        message,
        "allow UDP to that port of the hub, or set `endpoint` under `vpn`; then run `muster up` again",
    )
}

pub(crate) async fn ask_key(config: &EngineConfig, node: &NodeName, address: IpAddr) -> Result<Key, LinkError> {
    config.links.node(node, address).ask(&KEY, &()).await
}

/// Returns the nodes that have not taken their settings.
pub(crate) async fn send_all(config: &EngineConfig, vpn: &Vpn, nodes: Vec<NodeName>) -> Vec<(NodeName, LinkError)> {
    let sent =
        nodes.into_iter().map(|node| async move { vpn.send(&*config.links, &node).await.err().map(|it| (node, it)) });
    let results: Vec<_> = futures_util::stream::iter(sent).buffer_unordered(config.queries_max().await).collect().await;
    results.into_iter().flatten().collect()
}

pub(crate) fn register(network: &mut Network, node: &DesiredNode, machine: &Machine, (key, addresses): &Key) {
    let Some(own) = site_address(machine) else { return };
    let is_local = |found: &&InterfaceAddress| {
        if node.provider == INVITED {
            found.interface != INTERFACE && found.address.is_ipv4()
        } else {
            found.address == own
        }
    };
    let unknown = || InterfaceAddress { interface: String::new(), address: own, prefix: u8::MAX };
    let local = addresses.iter().find(is_local).cloned().unwrap_or_else(unknown);
    // One provider has one network for its machines; existing ones may be anywhere.
    let site = match host_of(node) {
        _ if node.provider == INVITED => format!("node {}", node.name),
        Some(_) => format!("group {}", node.group),
        None => node.provider.clone(),
    };
    if let Some(member) = network.members.get_mut(&node.name) {
        let earlier = member.tunnel.take().filter(|tunnel| tunnel.machine == machine.id);
        let (endpoints, is_fixed) = earlier.map(|tunnel| (tunnel.endpoints, tunnel.is_fixed)).unwrap_or_default();
        member.tunnel = Some(TunnelEnd {
            machine: machine.id.clone(),
            key: *key,
            local,
            site,
            endpoints,
            is_fixed,
            excluded_from: None,
        });
        member.invitation = None;
    }
    set_endpoints(network, node, machine);
}

/// While there are invited nodes, the earlier endpoints of a hub follow the new ones: a wrong one would cut them off for good.
pub(crate) fn set_endpoints(network: &mut Network, node: &DesiredNode, machine: &Machine) {
    let Some(tunnel) = network.members.get(&node.name).and_then(|member| member.tunnel.as_ref()) else { return };
    let mut all = Vec::new();
    if network.is_hub(&node.name) {
        all = endpoints(network, node, machine, tunnel.local.address);
        if network.members.values().any(|member| member.is_invited && member.tunnel.is_some()) {
            let earlier: Vec<_> = tunnel.endpoints.iter().filter(|old| !all.contains(old)).cloned().collect();
            all.extend(earlier);
        }
    }
    if let Some(tunnel) = network.members.get_mut(&node.name).and_then(|member| member.tunnel.as_mut()) {
        tunnel.endpoints = all;
    }
}

/// That of the file; or else the name of the host, the public address, and the address at its site.
fn endpoints(network: &Network, node: &DesiredNode, machine: &Machine, own: IpAddr) -> Vec<String> {
    let position = network.members.keys().filter(|other| network.is_hub(other)).position(|other| *other == node.name);
    let configured = &network.settings.endpoints;
    if let Some(endpoint) = position.and_then(|position| configured.get(position).or(configured.last())) {
        return vec![endpoint.clone()];
    }
    // A name without a dot is probably known only to the owner's `ssh`.
    let listed = host_of(node).and_then(|host| host.get("host")?.get("address")?.as_str());
    let listed = listed.filter(|name| name.parse().map_or(name.contains('.'), is_announceable));
    let own = own.to_string();
    let mut seen = BTreeSet::new();
    let hosts = [listed, machine.tags.get(PUBLIC_ADDRESS_TAG).map(String::as_str), Some(own.as_str())];
    hosts
        .into_iter()
        .flatten()
        .filter(|host| seen.insert(*host))
        .map(|host| with_port(host, network.settings.port))
        .collect()
}

pub(crate) fn with_tunnels(network: &Network) -> impl Iterator<Item = &NodeName> {
    network.members.iter().filter(|(_, member)| member.tunnel.is_some()).map(|(node, _)| node)
}

pub(crate) fn fault(error: &LinkError) -> Fault {
    match error {
        LinkError::Refused { hint, .. } if !hint.is_empty() => Fault::new(format!("its tunnel: {error}"), hint),
        _ => Fault::new(format!("its tunnel: {error}"), "remove the cause, then run `muster up` again"),
    }
}
