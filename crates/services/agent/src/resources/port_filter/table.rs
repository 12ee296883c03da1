//! Builds the table of nftables that drops the connections of strangers to the filtered ports, and nothing else.
//!
//! ```text
//! chain prerouting     new TCP connections and all UDP packets to a port go to its chain
//! chain port_NUMBER    accepts the networks that the port admits, and goes on to the next chain
//! chain cluster_HASH   accepts the nodes, their containers and the VPN; drops the rest unless it is forwarded
//! ```
//!
//! The numbers are those of `linux/netfilter/nf_tables.h`.

use std::io;
use std::net::IpAddr;

use muster_api::port_filter::{PortFilter, Source};
use sha2::{Digest as _, Sha256};

use super::netlink::{self, Attributes, FLAG_APPEND, FLAG_CREATE, Request};

const TABLE: &str = "muster_ports";
const ENTRY_CHAIN: &str = "prerouting";
/// Before addresses are translated, so that the filter also covers the ports that Docker publishes.
const PRIORITY: i32 = -150;
/// Only the node itself, its containers and the members of the cluster's VPN send through these.
const OWN_INTERFACES: [&str; 8] =
    ["lo", "docker0", "docker_gwbridge", "podman0", "cni0", "pods", "pods-vxlan", muster_wireguard::INTERFACE];
const INTERFACE_BYTES: usize = 16;
/// The length of an attribute has 16 bits.
const ELEMENTS_PER_REQUEST: usize = 1000;

const NEW_TABLE: u16 = 0;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
const NEW_RULE: u16 = 6;
const GET_RULES: u16 = 7;
const NEW_SET: u16 = 9;
const NEW_ELEMENTS: u16 = 12;

/// The first attribute of each request names the table.
const TABLE_NAME: u16 = 1;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_TYPE: u16 = 7;
const HOOK_NUMBER: u16 = 1;
const HOOK_PRIORITY: u16 = 2;
const HOOK_PREROUTING: u32 = 0;
const RULE_CHAIN: u16 = 2;
const RULE_EXPRESSIONS: u16 = 4;
const SET_NAME: u16 = 2;
const SET_KEY_TYPE: u16 = 4;
const SET_KEY_LENGTH: u16 = 5;
const SET_ID: u16 = 10;
const SET_ELEMENTS: u16 = 3;
const ELEMENT_KEY: u16 = 1;
const LIST_ITEM: u16 = 1;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;

const VERDICT_REGISTER: u32 = 0;
const REGISTER: u32 = 1;
const META_INTERFACE: u32 = 6;
const META_FAMILY: u32 = 15;
const META_PROTOCOL: u32 = 16;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;

const TCP: u8 = 6;
const UDP: u8 = 17;
const TCP_SYN: u8 = 0x02;
const TCP_ACK: u8 = 0x10;
/// `RTN_LOCAL`, `RTN_BROADCAST`, `RTN_ANYCAST` and `RTN_MULTICAST`: the destinations that the node receives itself.
const OWN_DESTINATIONS: [u32; 4] = [2, 3, 4, 5];

/// The requests that create the table.
pub(super) struct Table {
    requests: Vec<Request>,
    /// It ends with a hash of the settings, by which a loaded table is recognised.
    cluster_chain: String,
}

/// What differs between IPv4 and IPv6.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Family {
    number: u8,
    set: &'static str,
    /// The number by which `nft` knows how to print the elements of the set.
    key_type: u32,
    source_offset: u32,
    address_bytes: u32,
}

const IPV4: Family = Family { number: 2, set: "nodes4", key_type: 7, source_offset: 12, address_bytes: 4 };
const IPV6: Family = Family { number: 10, set: "nodes6", key_type: 8, source_offset: 8, address_bytes: 16 };

#[derive(Clone, Copy)]
enum Verdict<'a> {
    Accept,
    Drop,
    Goto(&'a str),
}

/// The expressions of a rule. Each loads a value into the register, or ends the rule unless the register matches.
#[derive(Default)]
struct Rule(Attributes);

impl Table {
    /// `bridges`: further interfaces whose packets come from the node's containers.
    pub(super) fn new(filter: &PortFilter, bridges: &[String]) -> Self {
        let hash = Sha256::digest(format!("{filter:?} {bridges:?}"));
        let mut table = Self { requests: deletion(), cluster_chain: format!("cluster_{}", hex::encode(&hash[..6])) };
        table.push(NEW_TABLE, FLAG_CREATE, in_table());

        let hook =
            Attributes::default().number(HOOK_NUMBER, HOOK_PREROUTING).number(HOOK_PRIORITY, PRIORITY.cast_unsigned());
        let entry = in_table().text(CHAIN_NAME, ENTRY_CHAIN).nested(CHAIN_HOOK, &hook).text(CHAIN_TYPE, "filter");
        table.push(NEW_CHAIN, FLAG_CREATE, entry);

        table.add_cluster(filter, bridges);
        for (port, sources) in &filter.ports {
            table.add_port(*port, sources.iter().copied());
        }
        table
    }

    pub(super) fn load(&self) -> io::Result<()> {
        netlink::transaction(&self.requests)
    }

    pub(super) fn is_loaded(&self) -> io::Result<bool> {
        let rules = netlink::dump(GET_RULES, &in_table())?;
        let wanted = self.requests.iter().filter(|request| request.kind == NEW_RULE).count();
        let name = self.cluster_chain.as_bytes();
        Ok(rules.len() == wanted && rules.iter().any(|rule| rule.windows(name.len()).any(|part| part == name)))
    }

    fn add_cluster(&mut self, filter: &PortFilter, bridges: &[String]) {
        let chain = self.cluster_chain.clone();
        self.push(NEW_CHAIN, FLAG_CREATE, in_table().text(CHAIN_NAME, &chain));
        for family in [IPV4, IPV6] {
            let addresses = filter.nodes.iter().filter(|address| Family::of(**address) == family);
            self.add_set(family, &addresses.copied().collect::<Vec<_>>());
            self.add_rule(&chain, Rule::default().load_source(family).in_set(family.set), Verdict::Accept);
        }

        for interface in OWN_INTERFACES.into_iter().chain(bridges.iter().map(String::as_str)) {
            let mut name = interface.as_bytes().to_vec();
            name.resize(INTERFACE_BYTES, 0);
            self.add_rule(&chain, Rule::default().load_meta(META_INTERFACE).equals(&name), Verdict::Accept);
        }
        for kind in OWN_DESTINATIONS {
            self.add_rule(&chain, Rule::default().load_destination_kind().equals(&kind.to_ne_bytes()), Verdict::Drop);
        }
    }

    fn add_set(&mut self, family: Family, addresses: &[IpAddr]) {
        let set = || in_table().text(SET_NAME, family.set);
        let definition = set().number(SET_KEY_TYPE, family.key_type).number(SET_KEY_LENGTH, family.address_bytes);
        self.push(NEW_SET, FLAG_CREATE, definition.number(SET_ID, family.number.into()));

        for chunk in addresses.chunks(ELEMENTS_PER_REQUEST) {
            let mut elements = Attributes::default();
            for address in chunk {
                let element = Attributes::default().nested(ELEMENT_KEY, &value(&octets(*address)));
                elements = elements.nested(LIST_ITEM, &element);
            }
            self.push(NEW_ELEMENTS, FLAG_CREATE, set().nested(SET_ELEMENTS, &elements));
        }
    }

    fn add_port(&mut self, port: u16, sources: impl Iterator<Item = Source>) {
        let (chain, cluster_chain) = (format!("port_{port}"), self.cluster_chain.clone());
        self.push(NEW_CHAIN, FLAG_CREATE, in_table().text(CHAIN_NAME, &chain));
        for source in sources {
            let network = octets(source.network);
            let rule = Rule::default().load_source(Family::of(source.network));
            self.add_rule(&chain, rule.masked(&mask(source.prefix, network.len())).equals(&network), Verdict::Accept);
        }
        self.add_rule(&chain, Rule::default(), Verdict::Goto(&cluster_chain));

        let to_port = |protocol| {
            let rule = Rule::default().load_meta(META_PROTOCOL).equals(&[protocol]);
            rule.load_header(TRANSPORT_HEADER, 2, 2).equals(&port.to_be_bytes())
        };
        // The flags show a new connection, so the node needs no tracking of connections.
        let opens = to_port(TCP).load_header(TRANSPORT_HEADER, 13, 1).masked(&[TCP_SYN | TCP_ACK]).equals(&[TCP_SYN]);
        self.add_rule(ENTRY_CHAIN, opens, Verdict::Goto(&chain));
        self.add_rule(ENTRY_CHAIN, to_port(UDP), Verdict::Goto(&chain));
    }

    fn add_rule(&mut self, chain: &str, rule: Rule, verdict: Verdict<'_>) {
        let attributes = in_table().text(RULE_CHAIN, chain).nested(RULE_EXPRESSIONS, &rule.ending_with(verdict).0);
        self.push(NEW_RULE, FLAG_CREATE | FLAG_APPEND, attributes);
    }

    fn push(&mut self, kind: u16, flags: u16, attributes: Attributes) {
        self.requests.push(Request { kind, flags, attributes });
    }
}

/// Succeeds also if there is no such table.
pub(super) fn delete() -> io::Result<()> {
    netlink::transaction(&deletion())
}

/// Only a table that exists can be deleted.
fn deletion() -> Vec<Request> {
    vec![
        Request { kind: NEW_TABLE, flags: FLAG_CREATE, attributes: in_table() },
        Request { kind: DELETE_TABLE, flags: 0, attributes: in_table() },
    ]
}

impl Family {
    fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { IPV4 } else { IPV6 }
    }
}

/// Each expression numbers its attributes from 1, in the order in which they are written here.
impl Rule {
    fn load_meta(self, key: u32) -> Self {
        self.with("meta", &Attributes::default().number(1, REGISTER).number(2, key))
    }

    fn load_header(self, header: u32, offset: u32, length: u32) -> Self {
        let attributes = Attributes::default().number(1, REGISTER).number(2, header);
        self.with("payload", &attributes.number(3, offset).number(4, length))
    }

    /// Ends the rule for packets of the other family.
    fn load_source(self, family: Family) -> Self {
        let of_family = self.load_meta(META_FAMILY).equals(&[family.number]);
        of_family.load_header(NETWORK_HEADER, family.source_offset, family.address_bytes)
    }

    fn load_destination_kind(self) -> Self {
        const ADDRESS_TYPE: u32 = 3;
        const OF_DESTINATION: u32 = 2;
        self.with("fib", &Attributes::default().number(1, REGISTER).number(2, ADDRESS_TYPE).number(3, OF_DESTINATION))
    }

    fn masked(self, mask: &[u8]) -> Self {
        let length = u32::try_from(mask.len()).expect("it is no longer than an address");
        let attributes = Attributes::default().number(1, REGISTER).number(2, REGISTER).number(3, length);
        self.with("bitwise", &attributes.nested(4, &value(mask)).nested(5, &value(&vec![0; mask.len()])))
    }

    fn equals(self, bytes: &[u8]) -> Self {
        const EQUAL: u32 = 0;
        self.with("cmp", &Attributes::default().number(1, REGISTER).number(2, EQUAL).nested(3, &value(bytes)))
    }

    fn in_set(self, set: &str) -> Self {
        self.with("lookup", &Attributes::default().text(1, set).number(2, REGISTER))
    }

    fn ending_with(self, verdict: Verdict<'_>) -> Self {
        let code = |code: i32| Attributes::default().number(1, code.cast_unsigned());
        let verdict = match verdict {
            Verdict::Accept => code(libc::NF_ACCEPT),
            Verdict::Drop => code(libc::NF_DROP),
            Verdict::Goto(chain) => code(libc::NFT_GOTO).text(2, chain),
        };
        let data = Attributes::default().nested(DATA_VERDICT, &verdict);
        self.with("immediate", &Attributes::default().number(1, VERDICT_REGISTER).nested(2, &data))
    }

    fn with(self, name: &str, attributes: &Attributes) -> Self {
        Self(self.0.nested(LIST_ITEM, &Attributes::default().text(1, name).nested(2, attributes)))
    }
}

fn in_table() -> Attributes {
    Attributes::default().text(TABLE_NAME, TABLE)
}

fn value(bytes: &[u8]) -> Attributes {
    Attributes::default().bytes(DATA_VALUE, bytes)
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn mask(prefix: u8, bytes: usize) -> Vec<u8> {
    let bits = !u128::MAX.checked_shr(prefix.into()).unwrap_or(0);
    bits.to_be_bytes()[..bytes].to_vec()
}
