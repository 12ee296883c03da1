//! Reads `admit` of cluster files and recipes: the networks outside the cluster that may reach filtered ports. Pure.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use muster_api::port_filter::Source;
use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Span, Spanned, Tree, codes};
use muster_spec::Section;
use muster_types::GroupName;
use serde_json::{Value, json};

/// Defines the shell function `can_filter`, by which the plan and the node come to the same result.
pub const CAN_FILTER: &str = include_str!("can_filter.sh");

const EVERYBODY: &str = "everybody";
const ALL_NETWORKS: [Source; 2] = [
    Source { network: IpAddr::V4(Ipv4Addr::UNSPECIFIED), prefix: 0 },
    Source { network: IpAddr::V6(Ipv6Addr::UNSPECIFIED), prefix: 0 },
];
const SOURCE_HINT: &str = "write networks or addresses, as in `from: [192.0.2.0/24]`, or `from: everybody`";

/// `None` if the file has no such section.
#[derive(Debug, Clone, Default)]
pub(crate) struct Admissions(pub Option<Vec<Admission>>);

#[derive(Debug, Clone)]
pub(crate) struct Admission {
    /// `None` for all ports, which only a recipe can say.
    pub ports: Option<Vec<u16>>,
    /// Empty for all groups.
    pub groups: Vec<Spanned<String>>,
    pub sources: BTreeSet<Source>,
    pub span: Span,
}

impl Section for Admissions {
    const KEY: &'static str = "admit";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let items = field.items(false, out);
        Self(Some(items.iter().filter_map(|item| Admission::of_file(item.tree, out)).collect()))
    }

    fn schema() -> Value {
        let texts = |description: &str, example: Value| {
            json!({
                "type": ["string", "array"],
                "items": {"type": "string"},
                "description": description,
                "examples": [example],
            })
        };
        json!({
            "type": ["array", "null"],
            "description": "The machines outside the cluster that may reach the ports of recipes without a safe login",
            "examples": [[{"port": 9090, "from": "192.0.2.0/24"}]],
            "items": {
                "type": "object",
                "additionalProperties": false,
                "required": ["port", "from"],
                "properties": {
                    "port": {
                        "type": ["integer", "array"],
                        "items": {"type": "integer"},
                        "description": "One port or several, for TCP and UDP",
                        "examples": [9090],
                    },
                    "from": texts("Networks or addresses, or `everybody`", json!(["192.0.2.0/24"])),
                    "group": texts("The groups whose port is meant; by default all", json!("monitor")),
                },
            },
        })
    }
}

impl Admissions {
    /// The entries that concern a group.
    pub(crate) fn of_group(&self, group: &GroupName) -> impl Iterator<Item = &Admission> {
        self.0.iter().flatten().filter(move |admission| admission.concerns(group))
    }
}

impl Admission {
    pub(crate) fn of_recipe(tree: &Tree, out: &mut Findings) -> Option<Self> {
        let mut map = MapReader::new(tree, "an entry of `admit`", out)?;
        let admission = Self::read(&mut map, out);
        map.finish(out);
        Some(admission)
    }

    pub(crate) fn concerns(&self, group: &GroupName) -> bool {
        self.groups.is_empty() || self.groups.iter().any(|named| named.value == group.as_str())
    }

    pub(crate) fn covers(&self, port: u16) -> bool {
        self.ports.as_ref().is_none_or(|ports| ports.contains(&port))
    }

    fn of_file(tree: &Tree, out: &mut Findings) -> Option<Self> {
        let mut map = MapReader::new(tree, "an entry of `admit`", out)?;
        let admission = Self { groups: map.list("group", true, out), ..Self::read(&mut map, out) };
        if admission.ports.is_none() {
            map.missing("port", "name one port or a list, as in `port: 9090`", out);
        }
        map.finish(out);
        Some(admission)
    }

    fn read(map: &mut MapReader<'_>, out: &mut Findings) -> Self {
        let ports = map.field("port").map(|field| field.list(true, out));
        if map.get("from").is_none_or(Tree::is_null) {
            map.missing("from", SOURCE_HINT, out);
        }
        let written: Vec<Spanned<String>> = map.list("from", true, out);
        let sources = written.iter().flat_map(|text| sources(text, out)).collect();
        Self { ports, groups: Vec::new(), sources, span: map.span() }
    }
}

pub fn is_everybody(sources: &BTreeSet<Source>) -> bool {
    ALL_NETWORKS.iter().all(|network| sources.contains(network))
}

pub fn everybody() -> BTreeSet<Source> {
    ALL_NETWORKS.into()
}

/// For messages.
pub fn describe(sources: &BTreeSet<Source>) -> String {
    if is_everybody(sources) {
        return EVERYBODY.to_owned();
    }
    sources.iter().map(Source::to_string).collect::<Vec<_>>().join(", ")
}

/// Those of the sources that are not within one of the others.
pub fn beyond(sources: &BTreeSet<Source>, others: &BTreeSet<Source>) -> BTreeSet<Source> {
    let includes = |wide: &Source, narrow: &Source| {
        let network = IpNet::new(wide.network, wide.prefix);
        wide.prefix <= narrow.prefix && network.is_ok_and(|network| network.contains(&narrow.network))
    };
    sources.iter().filter(|source| !others.iter().any(|other| includes(other, source))).copied().collect()
}

fn sources(written: &Spanned<String>, out: &mut Findings) -> Vec<Source> {
    let text = &written.value;
    if text == EVERYBODY {
        return ALL_NETWORKS.into();
    }
    let Ok(network) = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) else {
        let message = format!("`{text}` is neither a network nor an address");
        out.push(Diagnostic::error(codes::HOST, message, SOURCE_HINT).at(written.span, "not a network"));
        return Vec::new();
    };
    vec![Source { network: network.network(), prefix: network.prefix_len() }]
}
