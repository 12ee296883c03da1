//! The record of a cluster's VPN, and the settings of each tunnel that follow from it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use muster_types::{InterfaceAddress, MachineId, NodeName, Redacted, Timestamp};
use muster_wireguard::{Config, Interface, OpenInvitation, Peer, PublicKey, Report, Role};
use serde::{Deserialize, Serialize};

use super::Settings;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Grows with each change.
    pub serial: u64,
    pub settings: Settings,
    /// The file has no `vpn` any more, but nodes may still have tunnels.
    pub is_ending: bool,
    pub members: BTreeMap<NodeName, Member>,
    pub people: BTreeMap<String, Person>,
    /// The hubs that are to have a fixed public address.
    #[serde(default)]
    pub fixed: BTreeSet<NodeName>,
}

/// A node keeps its address when its machine is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub address: Ipv4Addr,
    pub is_invited: bool,
    /// `None` until its machine has a key.
    pub tunnel: Option<TunnelEnd>,
    pub invitation: Option<Invitation>,
}

/// The machine of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelEnd {
    pub machine: MachineId,
    pub key: PublicKey,
    /// Its address at its site.
    pub local: InterfaceAddress,
    /// Nodes with the same name here try a direct path, like those of one subnet.
    pub site: String,
    /// Where a hub is reached from other sites, the most likely first.
    pub endpoints: Vec<String>,
    /// It is a hub whose public address stays the same.
    #[serde(default)]
    pub is_fixed: bool,
    /// It has missed the rotation after a theft, so its peers refuse it from then on.
    #[serde(default)]
    pub excluded_from: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub open: OpenInvitation,
    pub enrol_token: Redacted<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    pub address: Ipv4Addr,
    pub key: PublicKey,
    pub hub: NodeName,
    /// The key of the hub in the profile, which stops working when the hub gets another.
    pub hub_key: PublicKey,
    /// The address of the hub in the profile.
    #[serde(default)]
    pub endpoint: Option<String>,
    pub added_at: Timestamp,
    /// Removed, but the hub has not confirmed that.
    pub is_removed: bool,
    /// The hub has confirmed the addition.
    #[serde(default)]
    pub is_admitted: bool,
    /// To whom the device belongs, if the name of the profile does not say so.
    #[serde(default)]
    pub owner: Option<String>,
    #[serde(default)]
    pub expires_at: Option<Timestamp>,
}

impl Person {
    /// Whether its hub, whose report this is, has dropped it. A restored state may not know that.
    pub fn is_dropped_by(&self, report: &Report) -> bool {
        self.is_admitted && report.people.as_ref().is_some_and(|keys| !keys.contains(&self.key))
    }
}

impl TunnelEnd {
    fn may_share_site_with(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.local, &other.local);
        own.address != theirs.address && (self.site == other.site || own.subnet() == theirs.subnet())
    }
}

impl Network {
    pub fn new(settings: Settings) -> Self {
        Self {
            serial: 0,
            settings,
            is_ending: false,
            members: BTreeMap::new(),
            people: BTreeMap::new(),
            fixed: BTreeSet::new(),
        }
    }

    pub fn is_hub(&self, node: &NodeName) -> bool {
        node.group() == self.settings.hub
    }

    /// The hubs that have a key.
    pub fn hubs(&self) -> impl Iterator<Item = (&NodeName, &Member)> {
        self.members.iter().filter(|(node, member)| member.tunnel.is_some() && self.is_hub(node))
    }

    pub fn node_at(&self, address: IpAddr) -> Option<(&NodeName, &Member)> {
        self.members.iter().find(|(_, member)| address == member.address)
    }

    /// In ascending order. Nodes take them from the start and all others from the end, so that they rarely compete.
    pub fn free_addresses(&self) -> impl DoubleEndedIterator<Item = Ipv4Addr> + use<> {
        let invitations = self.members.values().filter_map(|member| Some(member.invitation.as_ref()?.open.address));
        let members = self.members.values().map(|member| member.address);
        let used: BTreeSet<_> = members.chain(invitations).chain(self.people.values().map(|it| it.address)).collect();
        self.settings.range.network().hosts().filter(move |address| !used.contains(address))
    }

    /// Takes over the settings, and gives each of these nodes an address: its own, or else the preferred one if that is free.
    /// Returns false if the range is too small.
    pub(crate) fn admit(&mut self, settings: &Settings, nodes: &[Candidate]) -> bool {
        self.settings = Settings { fixed_address: None, ..settings.clone() };
        self.is_ending = false;
        let range = settings.range;
        self.people.retain(|_, person| range.contains(person.address));
        // Their tunnels are registered again.
        self.members.retain(|_, member| range.contains(member.address));
        let mut free: BTreeSet<Ipv4Addr> = self.free_addresses().collect();
        for node in nodes.iter().filter(|node| node.preferred.is_some()).chain(nodes) {
            let address = self.members.get(&node.name).map(|member| member.address);
            let address = address.or_else(|| free.take(&node.preferred?)).or_else(|| free.pop_first());
            let Some(address) = address else { return false };
            let new = Member { address, is_invited: false, tunnel: None, invitation: None };
            self.members.entry(node.name.clone()).or_insert(new).is_invited = node.is_invited;
        }
        true
    }

    pub fn config_for(&self, node: &NodeName) -> Option<Config> {
        let (own, is_hub) = (self.members.get(node)?, self.is_hub(node));
        let Settings { range, port, mtu, .. } = self.settings;
        // An invited node that dropped its hub could never be reached again.
        let end_of = |name, tunnel: &TunnelEnd| tunnel.excluded_from.filter(|_| !(own.is_invited && self.is_hub(name)));
        let tunnels = self.members.iter().filter_map(|(name, member)| Some((name, member.tunnel.as_ref()?)));
        let ends = tunnels.filter_map(|(name, tunnel)| Some((tunnel.key, end_of(name, tunnel)?)));
        let others = self.members.iter().filter(|(name, _)| *name != node).filter_map(|(name, member)| {
            let tunnel =
                member.tunnel.as_ref().filter(|it| end_of(name, it).is_none_or(|end| Timestamp::now() < end))?;
            let is_near = own.tunnel.as_ref().is_some_and(|own| own.may_share_site_with(tunnel));
            let endpoint = SocketAddr::new(tunnel.local.address, port);
            let role = match () {
                () if self.is_hub(name) => {
                    let (mut endpoints, local) = (tunnel.endpoints.clone(), endpoint.to_string());
                    if is_near {
                        endpoints.retain(|other| *other != local);
                        endpoints.insert(0, local);
                    }
                    Role::Hub { endpoints }
                }
                () if is_hub => Role::Node,
                () if is_near => Role::Neighbour { endpoint },
                () => return None,
            };
            Some(Peer { key: tunnel.key, address: member.address, role })
        });
        let people = self.people.values().filter(|person| is_hub && person.hub == *node && !person.is_removed);
        let expiries = people.clone().filter_map(|person| Some((person.key, person.expires_at?))).chain(ends).collect();
        let people = people.map(|person| Peer { key: person.key, address: person.address, role: Role::Person });
        let invitations = self.members.values().filter_map(|member| member.invitation.as_ref().filter(|_| is_hub));
        Some(Config {
            is_ending: self.is_ending,
            serial: self.serial,
            interface: Interface { range, address: own.address, port, mtu, is_hub },
            peers: others.chain(people).collect(),
            expiries,
            invitations: invitations.map(|invitation| invitation.open.clone()).collect(),
        })
    }
}

/// A node that is to be a member.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) name: NodeName,
    pub(crate) is_invited: bool,
    pub(crate) preferred: Option<Ipv4Addr>,
}

#[cfg(test)]
mod tests {
    use muster_types::GroupName;
    use muster_wireguard::PrivateKey;

    use super::*;

    fn settings(range: &str) -> Settings {
        let (hub, range) = (GroupName::new("hub").unwrap(), range.parse().unwrap());
        Settings { fixed_address: None, hub, range, port: 7380, mtu: 1280, endpoints: Vec::new() }
    }

    fn node(name: &str) -> Candidate {
        Candidate { name: name.parse().unwrap(), is_invited: false, preferred: None }
    }

    #[test]
    fn nodes_keep_their_addresses_until_the_range_changes() {
        let mut network = Network::new(settings("10.9.0.0/28"));
        let mut admit = |range, nodes: &[Candidate]| {
            let fits = network.admit(&settings(range), nodes);
            fits.then(|| nodes.iter().map(|node| network.members[&node.name].address.to_string()).collect::<Vec<_>>())
        };
        let reported = Candidate { preferred: Some(Ipv4Addr::new(10, 9, 0, 1)), ..node("b-1") };
        assert_eq!(admit("10.9.0.0/28", &[node("a-1"), reported]).unwrap(), ["10.9.0.2", "10.9.0.1"]);
        assert_eq!(admit("10.9.0.0/28", &[node("c-1"), node("a-1")]).unwrap(), ["10.9.0.3", "10.9.0.2"]);
        assert_eq!(admit("10.8.0.0/28", &[node("a-1")]).unwrap(), ["10.8.0.1"]);
        assert_eq!(
            admit("10.8.0.0/28", &(1..=15).map(|number| node(&format!("a-{number}"))).collect::<Vec<_>>()),
            None
        );
    }

    #[test]
    fn a_node_knows_the_hubs_and_those_that_may_share_its_site() {
        let machines = [
            ("hub-1", "192.0.2.1"),
            ("a-1", "10.0.0.1"),
            ("a-2", "10.0.1.1"),
            ("b-1", "10.0.0.1"),
            ("b-2", "10.0.0.2"),
            ("c-1", "10.0.2.1"),
        ];
        let mut network = Network::new(settings("10.9.0.0/24"));
        assert!(network.admit(&settings("10.9.0.0/24"), &machines.map(|(name, _)| node(name))));
        for (name, address) in machines {
            network.members.get_mut(&node(name).name).unwrap().tunnel = Some(TunnelEnd {
                is_fixed: false,
                excluded_from: None,
                machine: MachineId::new(name),
                key: PrivateKey::generate().public(),
                local: InterfaceAddress { interface: "eth0".to_owned(), address: address.parse().unwrap(), prefix: 24 },
                site: name[..1].to_owned(),
                endpoints: Vec::new(),
            });
        }
        let peers = |name| -> Vec<&str> {
            let peers = network.config_for(&node(name).name).unwrap().peers.into_iter();
            peers.map(|peer| network.node_at(peer.address.into()).unwrap().0.as_str()).collect()
        };
        assert_eq!(peers("a-1"), ["a-2", "b-2", "hub-1"]);
        assert_eq!(peers("c-1"), ["hub-1"]);
        assert_eq!(peers("hub-1").len(), 5);
    }
}
