//! Derives the condition of the VPN from what agents report. Pure.

use std::collections::BTreeMap;

use muster_api::{Condition, HealthState};
use muster_types::{ResourceKind, fold_names};
use muster_wireguard::Report;

use crate::agents::link::Replies;
use crate::providers::vpn::Network;

const UP: &str = "run `muster up`";
const UDP: &str = "check that the hubs run and admit UDP; `muster vpn status` shows all paths";

/// The worst problem, with the nodes that have it. Nodes that do not answer have conditions of their own.
pub(super) fn condition(network: &Network, replies: &Replies) -> Condition {
    let mut problems: BTreeMap<(HealthState, String, &str), Vec<&str>> = BTreeMap::new();
    let mut answers = 0;
    let hubs = network.hubs().filter_map(|(hub, _)| Report::of(replies.get(hub)?.as_ref().ok()?)?.tunnel);
    for peer in hubs.flat_map(|tunnel| tunnel.peers) {
        if let ([one, other], Some((node, _))) = (&peer.rivals[..], network.node_at(peer.address.into())) {
            let cause = format!("{node}: two machines use its key, from {one} and {other}");
            return Condition::new(ResourceKind::Network, "vpn", HealthState::Failed, cause)
                .with_remedy("switch off the copy, or remove /var/lib/muster from it");
        }
    }
    for (node, _) in network.members.iter().filter(|(_, member)| member.tunnel.is_some()) {
        let Some(Ok(status)) = replies.get(node) else { continue };
        answers += 1;
        let Report { tunnel, problem, .. } = Report::of(status).unwrap_or_default();
        let found = match tunnel {
            _ if network.is_ending => {
                (HealthState::Warning, "it has a tunnel, but the VPN is not in use".to_owned(), UP)
            }
            None => (HealthState::Failed, problem.unwrap_or_else(|| "the tunnel does not run".to_owned()), UP),
            Some(tunnel) if tunnel.hub.is_none() && !network.is_hub(node) => {
                (HealthState::Failed, "no hub answers".to_owned(), UDP)
            }
            Some(tunnel) if network.config_for(node).is_some_and(|config| config.digest() != tunnel.digest) => {
                (HealthState::Warning, "the list of peers is outdated".to_owned(), UP)
            }
            Some(tunnel) => {
                let mut others = network.hubs().filter(|(hub, _)| *hub != node);
                let Some((hub, _)) = others.find(|(_, hub)| !tunnel.is_connected_to(hub.address)) else { continue };
                (HealthState::Warning, format!("the hub {hub} does not answer"), UDP)
            }
        };
        problems.entry(found).or_default().push(node.as_str());
    }
    let condition = |state, cause: &str| Condition::new(ResourceKind::Network, "vpn", state, cause);
    match problems.pop_last() {
        Some(((state, cause, remedy), nodes)) => {
            condition(state, &format!("{}: {cause}", fold_names(nodes))).with_remedy(remedy)
        }
        None if answers == 0 => condition(HealthState::Inactive, "no node with a tunnel answers"),
        None => condition(HealthState::Healthy, "the nodes that answer reach all hubs"),
    }
}
