//! Reads Flock's `networks.yml` and the settings of its boot server, `space/hosts`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use muster_doc::Tree;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Networks {
    pub(crate) named: BTreeMap<String, IpNet>,
    /// The addresses of the operators' machines.
    pub(crate) operators: Vec<String>,
    pub(crate) time_servers: Vec<String>,
    /// What has no equivalent.
    pub(crate) notes: Vec<String>,
}

impl Networks {
    pub(crate) fn of(tree: &Tree) -> Self {
        let mut found = Self::default();
        let entries = |key| tree.get(key).and_then(Tree::as_map).unwrap_or_default();
        for (name, address) in entries("networks") {
            let mask = ["masks", "dhcp_masks"].into_iter().find_map(|key| tree.get(key)?.get(&name.text)?.as_str());
            match address.as_str().and_then(|address| subnet(address, mask)) {
                Some(subnet) => drop(found.named.insert(name.text.clone(), subnet)),
                None => found.notes.push(format!("the network `{}` lacks an address or a mask", name.text)),
            }
        }
        let texts = |key| {
            let items = tree.get(key).map(|list| list.as_seq().unwrap_or(std::slice::from_ref(list)));
            items.unwrap_or_default().iter().filter_map(Tree::as_str)
        };
        found.time_servers = texts("ntps").map(str::to_owned).collect();
        for text in texts("sysops") {
            if text.parse::<IpAddr>().is_ok() || text.parse::<IpNet>().is_ok() {
                found.operators.push(text.to_owned());
            } else {
                found.notes.push(format!("`{text}` under `sysops` is not an address"));
            }
        }
        // Templates get the others from `node.networks`.
        let known = ["networks", "masks", "dhcp_masks", "broadcasts", "interfaces", "ntps", "sysops"];
        let others = tree.as_map().unwrap_or_default().iter().filter(|(key, _)| !known.contains(&key.text.as_str()));
        found.notes.extend(others.map(|(key, _)| format!("`{}` of networks.yml is only for playbooks", key.text)));
        found
    }
}

/// The mask is a length or an address.
fn subnet(address: &str, mask: Option<&str>) -> Option<IpNet> {
    let subnet = address.parse().ok().or_else(|| format!("{address}/{}", mask?).parse().ok());
    let subnet =
        subnet.or_else(|| Some(IpNet::V4(Ipv4Net::with_netmask(address.parse().ok()?, mask?.parse().ok()?).ok()?)));
    subnet.map(|subnet: IpNet| subnet.trunc())
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BootServer {
    pub(crate) address: Ipv4Addr,
    pub(crate) subnet: IpNet,
    pub(crate) gateway: Option<Ipv4Addr>,
}

impl BootServer {
    /// The file has assignments of the shell. Its `interface` is a card of the installed machines, which they find by themselves.
    pub(crate) fn of(text: &str) -> Result<Self, String> {
        let lines = text.lines().filter_map(|line| line.split('#').next()?.split_once('='));
        let values: BTreeMap<_, _> =
            lines.map(|(key, value)| (key.trim(), value.trim().trim_matches(['"', '\'']))).collect();
        let address = values.get("boot_server").and_then(|text| text.parse().ok());
        let range: Vec<&str> =
            values.get("dhcp_range").map(|text| text.split(',').map(str::trim).collect()).unwrap_or_default();
        let subnet = range.first().and_then(|first| subnet(first, range.get(2).copied()));
        Ok(Self {
            address: address.ok_or("`boot_server` is missing, or not an IPv4 address")?,
            subnet: subnet.ok_or("`dhcp_range` is missing, or not FIRST,LAST,NETMASK")?,
            gateway: values.get("gateway").and_then(|text| text.parse().ok()),
        })
    }

    /// The card of this machine that has the server's address.
    pub(crate) fn interface(&self) -> Option<String> {
        let has_address = |card: &nix::ifaddrs::InterfaceAddress| {
            card.address.is_some_and(|address| address.as_sockaddr_in().is_some_and(|it| it.ip() == self.address))
        };
        nix::ifaddrs::getifaddrs().ok()?.find(has_address).map(|card| card.interface_name)
    }
}
