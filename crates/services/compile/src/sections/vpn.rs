//! Reads the section `vpn` of cluster files.

use muster_doc::read::{Field, Findings, MapReader, int};
use muster_doc::{Diagnostic, Span, codes, suggest};
use muster_spec::{ClusterSpec, GroupSpec, Section, port_schema, read_port};
use muster_types::GroupName;
use muster_wireguard::{Range, with_port};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The provider of machines that join by an invitation, and are reached only through the hubs.
pub const INVITED: &str = "invited";

/// Outside of what clouds, Kubernetes and other VPNs use by default.
const RANGE: &str = "172.28.240.0/22";
/// Not WireGuard's usual port, which a host may be using.
const PORT: u16 = 7380;
/// With its headers, such a packet passes a path of 1,360 bytes.
const MTU: u16 = 1280;
const MTU_MIN: u16 = 1100;
/// gotatun's buffers have 4,096 bytes.
const MTU_MAX: u16 = 3900;
const HUBS_MAX: u32 = 2;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub hub: GroupName,
    pub range: Range,
    pub port: u16,
    pub mtu: u16,
    /// Where the hubs are reached from outside, in the order of their nodes.
    pub endpoints: Vec<String>,
    /// Whether hubs in a cloud get public addresses that outlast a stop; `None`: the default. Not stored, since each
    /// hub has its own record.
    #[serde(skip)]
    pub fixed_address: Option<bool>,
}

/// The settings, with the place of `hub`.
#[derive(Default)]
pub struct VpnSection(pub Option<(Settings, Span)>);

impl Section for VpnSection {
    const KEY: &'static str = "vpn";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(mut map) = MapReader::new(field.tree, "`vpn`", out) else { return Self::default() };
        let hint = "name the group of one or two nodes that all others can reach";
        let hub = map.field("hub");
        if hub.is_none() {
            map.missing("hub", hint, out);
        }
        let hub = hub.and_then(|field| Some((field.parsed::<GroupName>(codes::NAME, hint, out)?, field.tree.span)));
        let range =
            map.field("range").and_then(|field| field.parsed(codes::HOST, "write one such as `10.9.0.0/24`", out));
        let port = map.field("port").and_then(|field| read_port(&field, out)).unwrap_or(PORT);
        let mtu = map.field("mtu").and_then(|field| int(&field, MTU_MIN.into(), MTU_MAX.into(), out));
        let endpoints = map.field("endpoint").map(|field| field.items(true, out)).unwrap_or_default();
        let endpoints = endpoints.iter().filter_map(|field| endpoint(field, port, out)).collect();
        let fixed_address = map.optional("fixed_address", out);
        map.finish(out);
        let range = range.unwrap_or_else(|| RANGE.parse().expect("the default is a range"));
        let mtu = mtu.and_then(|mtu| mtu.try_into().ok()).unwrap_or(MTU);
        Self(hub.map(|(hub, span)| (Settings { hub, range, port, mtu, endpoints, fixed_address }, span)))
    }

    fn schema() -> Value {
        let mut port = port_schema("The UDP port of the tunnels", 443);
        port["default"] = PORT.into();
        json!({
            "type": ["object", "null"],
            "additionalProperties": false,
            "required": ["hub"],
            "properties": {
                "hub": {
                    "type": "string",
                    "description": "The group of one or two nodes that all others can reach",
                    "examples": ["gate"],
                },
                "range": {
                    "type": "string",
                    "description": "The addresses in the VPN, from /19 to /28; no site may use them",
                    "default": RANGE,
                    "examples": ["10.9.0.0/24"],
                },
                "port": port,
                "mtu": {
                    "type": "integer",
                    "minimum": MTU_MIN,
                    "maximum": MTU_MAX,
                    "description": "The largest packet in the tunnels; the paths between sites must carry 80 bytes more",
                    "default": MTU,
                    "examples": [1420],
                },
                "fixed_address": {
                    "type": "boolean",
                    "description": "Whether hubs on EC2 get an Elastic IP address, which outlasts a stop; default: true, unless `endpoint` is set",
                    "examples": [true],
                },
                "endpoint": {
                    "type": ["string", "array"],
                    "items": {"type": "string"},
                    "description": "The public name or address of each hub, optionally with a port; default: that of its machine",
                    "examples": ["gate.example.org"],
                },
            },
            "description": "Connects the nodes of all providers and sites by WireGuard",
            "examples": [{"hub": "gate"}],
        })
    }
}

fn endpoint(field: &Field<'_>, port: u16, out: &mut Findings) -> Option<String> {
    let (expected, hint) = ("a name or an address", "write one such as `gate.example.org` or `192.0.2.7:443`");
    let text = with_port(field.scalar(expected, hint, out)?.text.trim(), port);
    let is_name = |host: &str| !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let is_valid = text.parse::<std::net::SocketAddr>().is_ok()
        || text.split_once(':').is_some_and(|(host, port)| is_name(host) && port.parse::<u16>().is_ok());
    if !is_valid {
        out.push(
            Diagnostic::error(codes::HOST, format!("`{text}` is not {expected}"), hint).at(field.tree.span, "here"),
        );
    }
    is_valid.then_some(text)
}

impl VpnSection {
    /// Compares the section with the groups of the file.
    pub fn check<'a>(spec: &ClusterSpec, provider_of: impl Fn(&GroupName) -> Option<&'a String>) -> Option<Diagnostic> {
        let is_invited = |group: &&GroupSpec| provider_of(&group.name).is_some_and(|provider| provider == INVITED);
        let Self(Some((settings, span))) = spec.section() else {
            let group = spec.groups.iter().find(is_invited).filter(|_| !spec.blocks.contains_key(Self::KEY))?;
            let message = format!("the machines of `{}` are reached through a hub, but the file has none", group.name);
            let found = Diagnostic::error(codes::UNSUPPORTED, message, "add `vpn: { hub: GROUP }`");
            return Some(found.at(group.span, "this group"));
        };
        let Settings { hub, endpoints, .. } = settings;
        let Some(group) = spec.groups.iter().find(|group| group.name == hub) else {
            let names: Vec<&str> = spec.groups.iter().map(|group| group.name.as_str()).collect();
            let (message, hint) = (format!("there is no group `{hub}`"), suggest::hint(hub.as_str(), &names, "group"));
            return Some(Diagnostic::error(codes::GROUP_UNKNOWN, message, hint).at(span, "unknown"));
        };
        let count = group.population.bounds();
        let (problem, hint) = match () {
            () if count.min == 0 || count.max > HUBS_MAX => {
                ("must have one or two nodes", "give the hubs a group of their own")
            }
            () if !group.needs.is_empty() => ("cannot have `needs`", "remove them: all other nodes wait for a hub"),
            () if group.has_moved_hosts() => ("cannot exchange hosts with other groups", "remove their `node`"),
            () if is_invited(&group) => ("cannot be invited", "choose a group that you can reach"),
            () if !endpoints.is_empty() && endpoints.len() != count.max as usize => {
                ("needs one `endpoint` for each node", "list them in the order of the nodes")
            }
            () => return None,
        };
        Some(
            Diagnostic::error(codes::UNSUPPORTED, format!("the group of hubs `{hub}` {problem}"), hint)
                .at(span, "here"),
        )
    }
}
