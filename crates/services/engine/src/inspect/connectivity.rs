//! Checks that nodes on different providers can work together, as far as it is known before they are created.

use std::collections::BTreeMap;
use std::path::Path;

use muster_provider::PrivateNetwork;
use muster_types::GroupName;

use crate::EngineError;
use crate::compile::DesiredNode;
use crate::providers::Providers;

/// A provider's first node, and its network.
struct Side<'a> {
    node: &'a DesiredNode,
    network: Option<PrivateNetwork>,
}

/// All nodes of a cluster are members of its gossip, so each of them has to reach the others, or the `hubs` of a VPN.
pub(crate) fn check(
    providers: &Providers,
    desired: &[DesiredNode],
    hubs: Option<&GroupName>,
) -> Result<(), EngineError> {
    check_folders(desired)?;
    let mut sides: BTreeMap<&str, Side<'_>> = BTreeMap::new();
    for node in desired {
        if !sides.contains_key(node.provider.as_str()) {
            let network = providers.named(&node.provider)?.properties().private_network;
            sides.insert(&node.provider, Side { node, network });
        }
    }
    let sides: Vec<Side<'_>> = sides.into_values().collect();
    for (at, side) in sides.iter().enumerate() {
        for other in &sides[at + 1..] {
            let id = |side: &Side<'_>| side.network.as_ref().map(|network| network.id.clone());
            let is_needed = |side: &&Side<'_>| {
                hubs.is_none_or(|hubs| {
                    desired.iter().any(|it| it.name.group() == *hubs && it.provider == side.node.provider)
                })
            };
            let network = [side, other].into_iter().filter(is_needed).find_map(|it| Some((it, it.network.as_ref()?)));
            if let Some((inside, network)) = network.filter(|_| id(side) != id(other)) {
                let reason = format!("machines of {} are in {}", inside.node.provider, network.description);
                let hint = "put all groups on one provider, or on providers whose machines can reach each other, or connect them with `vpn` and a hub that all reach";
                return Err(unconnected(side.node, other.node, reason, hint));
            }
        }
    }
    Ok(())
}

/// A folder is shared by the machines of one provider only.
fn check_folders(desired: &[DesiredNode]) -> Result<(), EngineError> {
    let mut folders: BTreeMap<&Path, &DesiredNode> = BTreeMap::new();
    for node in desired {
        for folder in &node.shared_folders {
            let other = *folders.entry(folder).or_insert(node);
            if other.provider != node.provider {
                let reason = format!("they share the folder {}, which providers cannot do", folder.display());
                let hint = "put the groups that share a folder on one provider, or export the folder with NFS";
                return Err(unconnected(other, node, reason, hint));
            }
        }
    }
    Ok(())
}

fn unconnected(node: &DesiredNode, other: &DesiredNode, reason: String, hint: &str) -> EngineError {
    let name = |node: &DesiredNode| format!("{} on {}", node.name, node.provider);
    EngineError::Unconnected { node: name(node), other: name(other), reason, hint: hint.to_owned() }
}
