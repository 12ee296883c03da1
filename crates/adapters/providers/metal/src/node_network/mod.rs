//! Turns the settings of a node's networks into files of systemd-networkd. Pure.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_provider::ProviderError;
use muster_types::Mac;
use serde::{Deserialize, Serialize};

use crate::file::cards::{BOOT_CARD, CardSettings};
use crate::file::settings::Settings;
use crate::hardware::Hardware;

pub(crate) const BOOT_FILE: &str = "/etc/systemd/network/10-muster.network";
pub(crate) const RESOLVER_FILE: &str = "/etc/resolv.conf";
pub(crate) const ROUTER_UNIT: &str = "/etc/systemd/system/muster-router.service";
/// Followed by the name of an interface.
const PREFIX: &str = "/etc/systemd/network/11-muster-";
const MAC_KEY: &str = "PermanentMACAddress=";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeNetwork {
    /// By their paths.
    pub(crate) files: BTreeMap<String, String>,
    /// The address of each further interface that has one; empty with DHCP.
    pub(crate) addresses: BTreeMap<String, String>,
    /// The physical cards that it needs besides that of the boot network.
    pub(crate) cards: BTreeSet<String>,
}

/// The lines of the section `Network` of one interface, and its MTU.
#[derive(Default)]
struct Link {
    lines: Vec<String>,
    mtu: Option<u16>,
}

impl NodeNetwork {
    pub(crate) fn new(settings: &Settings, mac: Mac, address: Ipv4Addr) -> Result<Self, ProviderError> {
        let (mut network, mut links) = (Self::default(), BTreeMap::<&str, Link>::new());
        for entry in &settings.cards {
            let own = entry.address.map(|wanted| own_address(wanted, address, settings.subnet)).transpose()?;
            network.add(entry, own, &mut links);
        }
        let boot = links.remove(BOOT_CARD).unwrap_or_default();
        if boot.mtu > settings.mtu.or(Some(1500)) {
            return Err(refused("a VLAN has a larger MTU than the card of the boot network".to_owned())
                .hint("set `mtu` under `metal`"));
        }
        network.files.insert(BOOT_FILE.to_owned(), boot_file(settings, (mac, address), &boot.lines));
        if !settings.proxy {
            let servers: Vec<_> = settings.dns.iter().map(|server| format!("nameserver {server}\n")).collect();
            network.files.insert(RESOLVER_FILE.to_owned(), servers.concat());
        }

        for (name, Link { lines, mtu }) in links {
            let is_needed = if network.addresses.contains_key(name) { "yes" } else { "no" };
            let mtu = mtu.map(|mtu| format!("MTUBytes={mtu}\n")).unwrap_or_default();
            let text = format!(
                "[Match]\nName={name}\n\n[Link]\nRequiredForOnline={is_needed}\n{mtu}\n\
                 [Network]\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n{}",
                lines.concat()
            );
            network.files.insert(format!("{PREFIX}{name}.network"), text);
            if !network.files.contains_key(&format!("{PREFIX}{name}.netdev")) {
                network.cards.insert(name.to_owned());
            }
        }
        if settings.router {
            network.add_router(settings.subnet)?;
        }
        Ok(network)
    }

    fn add<'a>(&mut self, entry: &'a CardSettings, address: Option<Ipv4Net>, links: &mut BTreeMap<&'a str, Link>) {
        let name = entry.interface();
        let link = links.entry(name).or_default();
        link.mtu = link.mtu.max(entry.mtu);
        link.lines.extend(address.map(|address| format!("Address={address}\n")));
        link.lines.extend(entry.gateway.map(|gateway| format!("Gateway={gateway}\n")));
        link.lines.extend(entry.uses_dhcp.then(|| "DHCP=ipv4\n".to_owned()));
        if address.is_some() || entry.uses_dhcp {
            self.addresses.insert(name.to_owned(), address.as_ref().map(ToString::to_string).unwrap_or_default());
        }

        let (kind, details) = match (entry.bond, entry.vlan) {
            (Some(mode), _) => ("Bond", format!("Mode={mode}\nMIIMonitorSec=100ms")),
            (None, Some(id)) => ("VLAN", format!("Id={id}")),
            (None, None) => return,
        };
        // A VLAN would otherwise take the MTU that another one has given their card.
        link.mtu.get_or_insert(1500);
        let text = format!("[NetDev]\nName={name}\nKind={}\n\n[{kind}]\n{details}\n", kind.to_lowercase());
        self.files.insert(format!("{PREFIX}{name}.netdev"), text);
        for card in &entry.cards {
            let below = links.entry(card).or_default();
            below.lines.push(format!("{kind}={name}\n"));
            below.mtu = below.mtu.max(entry.mtu.filter(|mtu| *mtu > 1500));
        }
    }

    /// Only answers and published ports of containers come in.
    fn add_router(&mut self, subnet: Option<Ipv4Net>) -> Result<(), ProviderError> {
        let subnet = subnet.filter(|_| !self.addresses.is_empty()).ok_or_else(|| {
            refused("a router needs two networks".to_owned())
                .hint("set `subnet`, and give it a card with an address under `cards`")
        })?;
        let outer: Vec<_> = self.addresses.keys().map(|name| format!("\"{name}\"")).collect();
        let rules = format!(
            "define inner = {subnet}\ndefine outer = {{ {} }}\n{}",
            outer.join(", "),
            include_str!("router.nft")
        );
        self.files.insert("/etc/systemd/network/muster-router.nft".to_owned(), rules);
        self.files.insert(ROUTER_UNIT.to_owned(), include_str!("router.service").to_owned());
        Ok(())
    }

    pub(crate) fn require_cards(&self, hardware: &Hardware, boot: Mac) -> Result<(), ProviderError> {
        let names: Vec<_> =
            hardware.cards.iter().filter(|card| card.mac != boot).map(|card| card.name.as_str()).collect();
        // The first stage has no drivers for InfiniBand.
        let Some(missing) = self.cards.iter().find(|card| !names.contains(&card.as_str()) && !card.starts_with("ib"))
        else {
            return Ok(());
        };
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        Err(refused(format!("it has no further card `{missing}`; its further cards: {names}")).hint("correct `cards`"))
    }

    /// What a plan says about the way to `new`.
    pub(crate) fn differences(&self, new: &Self) -> String {
        let lines = |network: &Self, path: &str| -> BTreeSet<String> {
            let all = network.files.get(path).into_iter().flat_map(|text| text.lines());
            let shown = ["Address", "Gateway", "MTU", "DHCP", "VLAN", "Bond", "Id", "Mode", "nameserver", "define"];
            all.filter(|line| shown.iter().any(|start| line.starts_with(start))).map(str::to_owned).collect()
        };
        let described = self.changed_paths(new).into_iter().map(|path| {
            let [old, new] = [self, new].map(|network| lines(network, path));
            let changes = old
                .difference(&new)
                .map(|line| format!(" -{line}"))
                .chain(new.difference(&old).map(|line| format!(" +{line}")));
            path.rsplit('/').take(1).map(str::to_owned).chain(changes).collect::<String>()
        });
        described.collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn changed_paths<'a>(&'a self, new: &'a Self) -> BTreeSet<&'a String> {
        self.files.keys().chain(new.files.keys()).filter(|path| self.files.get(*path) != new.files.get(*path)).collect()
    }
}

/// The card is found by its address, since its name depends on the kernel.
fn boot_file(settings: &Settings, (mac, address): (Mac, Ipv4Addr), vlans: &[String]) -> String {
    let mut parts = vec![format!("[Match]\n{MAC_KEY}{mac}\n\n[Network]\n"), vlans.concat()];
    if let Some(subnet) = settings.subnet.filter(|_| !settings.proxy) {
        let is_default = !settings.router && settings.cards.iter().all(|card| card.gateway.is_none());
        parts.push(format!("Address={address}/{}\n", subnet.prefix_len()));
        parts.extend(settings.gateway.filter(|_| is_default).map(|gateway| format!("Gateway={gateway}\n")));
    } else {
        parts.push("DHCP=ipv4\n\n[DHCPv4]\nClientIdentifier=mac\nUseHostname=no\n".to_owned());
    }
    parts.extend(settings.mtu.map(|mtu| format!("\n[Link]\nMTUBytes={mtu}\n")));
    parts.concat()
}

/// Each address of another node in a network that both have, followed by the MTU that must get there.
pub(crate) fn probes(own: &Settings, other: &Settings, address: Ipv4Addr) -> Vec<String> {
    let line = |address: Ipv4Addr, a: Option<u16>, b: Option<u16>| {
        format!("{address} {}", a.unwrap_or(1500).min(b.unwrap_or(1500)))
    };
    let shared = other.cards.iter().filter_map(|theirs| {
        let address = own_address(theirs.address?, address, other.subnet).ok()?;
        let ours = own.cards.iter().find(|ours| ours.address.is_some_and(|it| it.trunc() == address.trunc()))?;
        Some(line(address.addr(), ours.mtu, theirs.mtu))
    });
    shared.chain([line(address, own.mtu, other.mtu)]).collect()
}

/// The text of `BOOT_FILE` for another card.
pub(crate) fn with_card(text: &str, mac: Mac) -> String {
    let line = |line: &str| if line.starts_with(MAC_KEY) { format!("{MAC_KEY}{mac}\n") } else { line.to_owned() };
    text.split_inclusive('\n').map(line).collect()
}

/// In a network, a node has the last bits of its address in the boot network, so that a wider `subnet` changes nothing.
fn own_address(wanted: Ipv4Net, boot: Ipv4Addr, subnet: Option<Ipv4Net>) -> Result<Ipv4Net, ProviderError> {
    if subnet.is_some_and(|subnet| subnet.contains(&wanted) || wanted.contains(&subnet)) {
        return Err(refused(format!("{wanted} overlaps the boot network")).hint("correct `address` under `cards`"));
    }
    if wanted.addr() != wanted.network() || wanted.prefix_len() > 30 || boot.is_unspecified() {
        return Ok(wanted);
    }
    let own = wanted.network() | (boot & wanted.hostmask());
    if own == wanted.network() || own == wanted.broadcast() {
        return Err(refused(format!("{wanted} has no address for {boot}")).hint("use a larger network under `cards`"));
    }
    Ok(Ipv4Net::new_assert(own, wanted.prefix_len()))
}

fn refused(message: String) -> ProviderError {
    ProviderError::permanent("configure the network", message)
}
