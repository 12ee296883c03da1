//! Reads `cards`: the networks of a machine besides the boot network.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use ipnet::Ipv4Net;
use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Key, Tree, codes};

/// Stands for the card in the boot network.
pub(crate) const BOOT_CARD: &str = "boot";
const BOND_MODES: [&str; 5] = ["active-backup", "802.3ad", "balance-alb", "balance-xor", "balance-rr"];
const ADDRESS_HINT: &str = "write a network as in `10.2.0.0/16`, an address as in `192.0.2.7/24`, or `dhcp`";

#[derive(Debug, Clone)]
pub(crate) struct CardSettings {
    /// Also the name of its interface, if it is a bond or a VLAN.
    pub(crate) name: String,
    pub(crate) cards: Vec<String>,
    pub(crate) bond: Option<&'static str>,
    pub(crate) vlan: Option<u16>,
    pub(crate) mtu: Option<u16>,
    pub(crate) address: Option<Ipv4Net>,
    pub(crate) uses_dhcp: bool,
    pub(crate) gateway: Option<Ipv4Addr>,
}

impl CardSettings {
    pub(crate) fn is_virtual(&self) -> bool {
        self.bond.is_some() || self.vlan.is_some()
    }

    pub(crate) fn interface(&self) -> &str {
        if self.is_virtual() { &self.name } else { &self.cards[0] }
    }
}

pub(super) fn read(tree: &Tree, out: &mut Findings) -> Option<Vec<CardSettings>> {
    let entries = MapReader::new(tree, "`cards`", out)?.entries();
    let all: Vec<_> = entries.iter().filter_map(|(key, tree)| entry(key, tree, out)).collect();
    let mut seen = BTreeSet::new();
    let mut uses = all.iter().flat_map(|entry| entry.cards.iter().map(|card| (card, entry.vlan)));
    if let Some((card, _)) = uses.find(|used| !seen.insert(*used)) {
        let hint = "give each further entry of a card its own `vlan`";
        out.push(
            Diagnostic::error(codes::HOST, format!("the card `{card}` is used twice"), hint).at(tree.span, "here"),
        );
    }
    Some(all)
}

fn entry(key: &Key, tree: &Tree, out: &mut Findings) -> Option<CardSettings> {
    let mut map = MapReader::new(tree, "an entry of `cards`", out)?;
    let cards: Vec<String> = map.list("card", true, out);
    let bond = map.field("bond").and_then(|field| field.choice(&BOND_MODES.map(|mode| (mode, mode)), out));
    let uses_dhcp = map.get("address").and_then(Tree::as_str).is_some_and(|text| text.eq_ignore_ascii_case("dhcp"));
    let entry = CardSettings {
        name: key.text.clone(),
        bond: bond.or((cards.len() > 1).then_some(BOND_MODES[0])),
        vlan: number(&mut map, "vlan", 1..=4094, out),
        mtu: mtu(&mut map, out),
        address: map.field("address").filter(|_| !uses_dhcp).and_then(|it| it.parsed(codes::HOST, ADDRESS_HINT, out)),
        gateway: map.field("gateway").and_then(|field| field.parsed(codes::HOST, "write an IPv4 address", out)),
        uses_dhcp,
        cards,
    };
    map.finish(out);

    let Some((problem, hint)) = mistake(&entry) else { return Some(entry) };
    out.push(Diagnostic::error(codes::HOST, format!("`{}` {problem}", key.text), hint).at(key.span, "this entry"));
    None
}

fn mistake(entry: &CardSettings) -> Option<(&'static str, &'static str)> {
    let is_name = |name: &String| {
        let has_form = name.len() <= 15 && name.starts_with(|first: char| first.is_ascii_alphabetic());
        has_form && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
    };
    if !is_name(&entry.name) || entry.name == BOOT_CARD || entry.is_virtual() && entry.cards.contains(&entry.name) {
        Some(("cannot be the name of an interface", "use up to 15 letters and digits, as in `storage`"))
    } else if entry.cards.is_empty() || !entry.cards.iter().all(is_name) {
        Some(("needs the name of a card as `card`", "`muster metal discover --hardware` shows them, such as `eno2`"))
    } else if entry.bond.is_some() && entry.vlan.is_some() {
        Some(("is both a bond and a VLAN", "give the bond an entry of its own, and name that as `card`"))
    } else if entry.vlan.is_none() && entry.cards.iter().any(|card| card == BOOT_CARD) {
        Some(("can have only a VLAN on the card of the boot network", "add `vlan`, or choose other cards"))
    } else if entry.gateway.is_some_and(|gateway| entry.address.is_none_or(|address| !address.contains(&gateway))) {
        Some(("has a gateway outside its network", "correct `gateway` or `address`"))
    } else {
        None
    }
}

pub(super) fn mtu(map: &mut MapReader<'_>, out: &mut Findings) -> Option<u16> {
    number(map, "mtu", 1280..=65_520, out)
}

fn number(map: &mut MapReader<'_>, key: &'static str, range: RangeInclusive<u16>, out: &mut Findings) -> Option<u16> {
    let value = map.optional(key, out)?;
    if !range.contains(&value) {
        let hint = format!("write a number from {} to {}", range.start(), range.end());
        out.push(
            Diagnostic::error(codes::HOST, format!("`{key}` cannot be {value}"), hint).at(map.get(key)?.span, "here"),
        );
    }
    Some(value)
}
