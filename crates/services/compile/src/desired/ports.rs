//! Collects the ports on which the nodes of each group listen, for templates of firewalls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_api::port_filter::Source;
use muster_doc::Spanned;
use muster_failover::{Check, Definition};
use muster_spec::{ClusterSpec, GroupSpec};
use muster_types::{Candidate, GroupName, NodeSet};

use crate::context::Listening;
use crate::group::Group;
use crate::sections::admissions::Admissions;
use crate::sections::gossip::GossipSettings;
use crate::sections::services::Definitions;
use crate::sections::vpn::VpnSection;

/// `servers`: for groups that boot from the network, the group that serves them.
pub(crate) fn add(
    spec: &ClusterSpec,
    servers: &BTreeMap<GroupName, Spanned<GroupName>>,
    groups: &mut BTreeMap<GroupName, Group>,
) {
    let vpn = spec.section::<VpnSection>().0.map(|(settings, _)| settings);
    let gossip = spec.section::<GossipSettings>();
    let of_programs = of_services(spec, ports_of);
    let of_balancers = of_services(spec, port_of_balancer);
    let admissions = spec.section::<Admissions>();
    for group in &spec.groups {
        let mut own = BTreeSet::from([("tcp", gossip.port), ("udp", gossip.port), ("tcp", muster_failover::PORT)]);
        if let Some(vpn) = &vpn {
            own.extend([("udp", vpn.port), ("udp", muster_wireguard::PROBE_PORT)]);
            own.extend((vpn.hub == group.name).then_some(("tcp", vpn.port)));
        }
        let served = servers.iter().filter(|(_, server)| server.value == group.name);
        own.extend(served.filter_map(|(client, _)| groups.get(client)).flat_map(|client| client.server_ports.clone()));
        let Some(prepared) = groups.get_mut(&group.name) else { continue };
        let of_group = |(name, port): &(String, u16)| (name == group.name.as_str()).then_some(*port);
        let mut public: BTreeSet<u16> = prepared.public_ports.iter().copied().chain(gossip.metrics_port).collect();
        public.extend(group.publish.iter().map(|published| published.target));
        public.extend(of_balancers.iter().filter_map(of_group));
        let others = prepared.ports.iter().copied().chain(of_programs.iter().filter_map(of_group)).collect();
        prepared.listening = Arc::new(Listening {
            declared: &public | &others,
            internal: &others - &public,
            of_group: group.ports.iter().copied().collect(),
            admitted: admitted(&admissions, &group.name),
            own,
        });
    }
}

fn admitted(admissions: &Admissions, group: &GroupName) -> BTreeMap<u16, BTreeSet<Source>> {
    let mut sources: BTreeMap<u16, BTreeSet<Source>> = BTreeMap::new();
    for admission in admissions.of_group(group) {
        for port in admission.ports.iter().flatten() {
            sources.entry(*port).or_default().extend(&admission.sources);
        }
    }
    sources
}

/// Each port with a group that may have it.
fn of_services(spec: &ClusterSpec, ports_of: fn(&Definition) -> Vec<(&str, u16)>) -> BTreeSet<(String, u16)> {
    let services = spec.section::<Definitions>().0;
    let numbered = |group: &GroupSpec| {
        let name = group.name.clone();
        group.first_nodes(group.population.bounds().max).into_iter().map(move |node| (node, name.clone()))
    };
    let nodes: BTreeMap<_, _> = spec.groups.iter().filter(|_| !services.is_empty()).flat_map(numbered).collect();
    let candidates =
        nodes.iter().map(|(node, group)| Candidate { name: node.as_str(), group: group.as_str(), attributes: vec![] });
    let candidates: Vec<_> = candidates.collect();
    let mut found = BTreeSet::new();
    for (set, port) in services.values().flat_map(ports_of) {
        // A set that the file alone cannot resolve may be any node.
        let chosen = NodeSet::parse(set).ok().and_then(|set| set.select_from(&candidates).ok());
        let chosen: BTreeSet<&str> = chosen.into_iter().flatten().collect();
        let selected = candidates.iter().filter(|node| chosen.is_empty() || chosen.contains(node.name));
        found.extend(selected.map(|node| (node.group.to_owned(), port)));
    }
    found
}

/// Each port with the set of nodes that may have it.
fn ports_of(service: &Definition) -> Vec<(&str, u16)> {
    let checked = match &service.program.check {
        Some(Check::Port(port)) => Some(*port),
        _ => service.program.options.check_url.as_deref().and_then(port_of_url),
    };
    let balancer = service.balancer.as_ref();
    let own = [checked, service.metrics_port, balancer.map(|balancer| balancer.port)].into_iter().flatten();
    own.map(|port| (service.rules.nodes.as_str(), port)).collect()
}

fn port_of_balancer(service: &Definition) -> Vec<(&str, u16)> {
    service.balancer.iter().map(|balancer| (balancer.nodes.as_str(), balancer.listen)).collect()
}

pub(crate) fn port_of_url(url: &str) -> Option<u16> {
    let (scheme, rest) = url.split_once("://")?;
    let written = rest.split(['/', '?']).next()?.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    Some(written.unwrap_or(if scheme == "https" { 443 } else { 80 }))
}
