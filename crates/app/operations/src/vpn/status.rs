//! Asks all nodes for their tunnels.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_engine::AgentLinks as _;
use muster_engine::vpn::{Member, Network};
use muster_types::{NodeName, OneLine, fold_names, natural_order};
use muster_wireguard::{Driver, PeerStatus, REPORT, Report, Status};
use schemars::JsonSchema;
use serde::Serialize;

use super::OpenVpn;
use super::people::{self, ListedPerson};

const ASK_TIMEOUT: Duration = Duration::from_secs(6);
const ASKED_AT_ONCE: usize = 48;

/// The tunnels of a cluster. Without a VPN, the lists are empty.
#[derive(Debug, Serialize, JsonSchema)]
pub struct VpnStatus {
    version: Version,
    /// The addresses in the VPN.
    pub range: Option<String>,
    pub nodes: Vec<NodeTunnel>,
    pub people: Vec<ListedPerson>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct NodeTunnel {
    pub name: NodeName,
    pub address: String,
    pub is_hub: bool,
    /// The hub that carries its traffic to other sites; null for a hub.
    pub hub: Option<NodeName>,
    /// The nodes that it reaches without a hub.
    pub direct: Vec<NodeName>,
    /// Why it is not known to be connected.
    pub problem: Option<String>,
    pub driver: Option<Driver>,
    /// The time since its last handshake with a hub.
    pub handshake_age_ms: Option<u64>,
    /// Where a hub gets its packets from; for a hub, where it is reached.
    pub public_address: Option<String>,
    pub ssh_fingerprint: Option<String>,
}

documents! {
    pub const DOCUMENTS:
    "vpn-status" => VpnStatus,
}

/// The answers of nodes, or why there is none.
pub(super) type Reports<'a> = BTreeMap<&'a NodeName, Result<Report, String>>;

pub async fn status(context: &Context) -> Result<VpnStatus, Failure> {
    let Some(open) = OpenVpn::find(context).await? else {
        return Ok(VpnStatus { version: VERSION, range: None, nodes: Vec::new(), people: Vec::new() });
    };
    let network = &*open.network;
    let reports = ask(&open, network.members.iter().filter(|(_, member)| member.tunnel.is_some())).await;
    let mut nodes: Vec<_> =
        network.members.iter().map(|(name, member)| node(network, name, member, &reports)).collect();
    nodes.sort_by(|a, b| b.is_hub.cmp(&a.is_hub).then_with(|| natural_order(a.name.as_str(), b.name.as_str())));
    let range = Some(network.settings.range.to_string());
    Ok(VpnStatus { version: VERSION, range, nodes, people: people::listed(network, &reports) })
}

pub(super) async fn ask<'a>(open: &OpenVpn, nodes: impl Iterator<Item = (&'a NodeName, &'a Member)>) -> Reports<'a> {
    let asked = nodes.map(async |(name, member)| {
        let link = open.links.node(name, member.address.into());
        let report = match tokio::time::timeout(ASK_TIMEOUT, link.ask(&REPORT, &())).await {
            Ok(report) => report.map_err(|error| format!("its agent: {error}")),
            Err(_) => Err("its agent does not answer".to_owned()),
        };
        (name, report)
    });
    stream::iter(asked).buffer_unordered(ASKED_AT_ONCE).collect().await
}

fn tunnel<'r>(reports: &'r Reports<'_>, node: &NodeName) -> Option<&'r Status> {
    reports.get(node)?.as_ref().ok()?.tunnel.as_ref()
}

/// What the hub with the latest handshake knows about an address.
pub(super) fn seen_by_hubs<'r>(
    network: &Network,
    reports: &'r Reports<'_>,
    address: Ipv4Addr,
) -> Option<&'r PeerStatus> {
    let seen = network.hubs().filter_map(|(hub, _)| tunnel(reports, hub)?.peer(address));
    seen.filter(|peer| peer.handshake_age_ms.is_some()).min_by_key(|peer| (!peer.is_connected, peer.handshake_age_ms))
}

fn node(network: &Network, name: &NodeName, member: &Member, reports: &Reports<'_>) -> NodeTunnel {
    let (is_hub, own, seen) =
        (network.is_hub(name), tunnel(reports, name), seen_by_hubs(network, reports, member.address));
    let name_at = |address: Ipv4Addr| network.node_at(address.into()).map(|(name, _)| name.clone());
    let connected = own.filter(|_| !is_hub).into_iter().flat_map(|own| &own.peers).filter(|peer| peer.is_connected);
    let hub = own.and_then(|own| name_at(own.hub?)).filter(|_| !is_hub);
    let report = reports.get(name);
    let problem = match (report, &member.invitation) {
        (Some(Ok(_)), _) if hub.is_some() || is_hub && own.is_some() => None,
        (Some(Ok(_)), _) if own.is_some() => Some("no hub answers".to_owned()),
        (Some(Ok(report)), _) => Some(report.problem.clone().unwrap_or_else(|| "its tunnel does not run".to_owned())),
        (_, Some(_)) if seen.is_some_and(|seen| seen.is_connected) => Some("joined; run `muster up`".to_owned()),
        (_, Some(invitation)) => Some(format!("invited until {:.0}", invitation.open.expires_at)),
        (Some(Err(reason)), None) => Some(reason.clone()),
        (None, None) => Some("it has no tunnel yet".to_owned()),
    };
    let listed = member.tunnel.as_ref().and_then(|tunnel| tunnel.endpoints.first().cloned());
    let fingerprint = report.and_then(|report| report.as_ref().ok()?.ssh_fingerprint.as_deref());
    NodeTunnel {
        name: name.clone(),
        address: member.address.to_string(),
        is_hub,
        hub,
        direct: connected.filter_map(|peer| name_at(peer.address)).filter(|other| !network.is_hub(other)).collect(),
        problem: problem.map(|text| OneLine(&text).to_string()),
        driver: own.map(|own| own.driver),
        handshake_age_ms: seen.and_then(|seen| seen.handshake_age_ms),
        public_address: listed.or_else(|| Some(seen?.endpoint?.to_string())),
        ssh_fingerprint: fingerprint.map(|text| OneLine(text).to_string()),
    }
}

impl NodeTunnel {
    /// `through gate-1; direct to lab-[2-4]`.
    pub fn path(&self) -> String {
        let first = match (&self.problem, &self.hub) {
            (Some(problem), _) => problem.clone(),
            (None, Some(hub)) => format!("through {hub}"),
            (None, None) => "hub".to_owned(),
        };
        if self.direct.is_empty() {
            return first;
        }
        format!("{first}; direct to {}", fold_names(self.direct.iter().map(NodeName::as_str)))
    }
}
