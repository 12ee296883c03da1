//! Reads the section `networks` of cluster files, and explains why nodes may not reach each other. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use muster_doc::codes;
use muster_doc::read::{Field, Findings};
use muster_spec::Section;
use muster_types::{InterfaceAddress, NetworkSelector, is_announceable};
use serde_json::{Value, json};

/// Named networks for templates, each with its alternatives.
#[derive(Debug, Clone, Default)]
pub struct Networks(pub BTreeMap<String, Vec<NetworkSelector>>);

impl Section for Networks {
    const KEY: &'static str = "networks";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(entries) = field.tree.as_map() else {
            field.wrong("a mapping", "write names and networks, as in `storage: 10.2.0.0/16`", out);
            return Self::default();
        };
        let mut networks = BTreeMap::new();
        for (key, tree) in entries {
            let field = Field::new(&key.text, tree);
            if tree.is_null() || tree.as_seq().is_some_and(<[_]>::is_empty) {
                field.wrong("a network", NetworkSelector::HINT, out);
                continue;
            }
            let items = field.items(true, out);
            let selectors = items.iter().filter_map(|item| item.parsed(codes::HOST, NetworkSelector::HINT, out));
            networks.insert(key.text.clone(), selectors.collect());
        }
        Self(networks)
    }

    fn schema() -> Value {
        json!({
            "type": ["object", "null"],
            "additionalProperties": {"type": ["string", "array"], "items": {"type": "string"}},
            "description": "Names for networks or interfaces that the nodes have, for `node.networks` in templates",
            "examples": [{"storage": "10.2.0.0/16"}],
        })
    }
}

pub const CHOOSE_NETWORK: &str = "for existing hosts, `network` in `ssh` chooses a network that all of them have";

/// What the addresses say about a node that does not reach a peer; `None` if they are in one subnet, or that is unknown.
pub fn mismatch(own: IpAddr, interfaces: &[InterfaceAddress], peer: IpAddr) -> Option<String> {
    if own.is_ipv4() != peer.is_ipv4() {
        return Some(format!("{own} and {peer} mix IPv4 and IPv6"));
    }
    if !is_announceable(peer) {
        return Some(format!("{peer} is a local address"));
    }
    let subnet = interfaces.iter().find(|found| found.address == own)?.subnet();
    (!subnet.contains(&peer)).then(|| format!("{peer} is outside of {subnet}, so a route may be missing"))
}
