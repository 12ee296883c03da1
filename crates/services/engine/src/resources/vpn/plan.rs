//! Plans the entries of the VPN, and refuses changes that would cut nodes off.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures_util::future::join_all;
use muster_doc::SourceMap;
use muster_plan::{ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, fold_names, parse_network};
use muster_wireguard::{INTERFACE, NETWORKS_SCRIPT, Status, networks_in};

use crate::agents::link::Replies;
use crate::agents::script::{Access, NodeScript};
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::planning::prepared::Prepared;
use crate::planning::vpn::{VpnPlan, refused, tunnel_of};
use crate::providers::vpn::{INVITED, Network, Settings, site_address};
use crate::{DesiredState, EngineConfig, EngineError};

fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeName>) -> String {
    fold_names(nodes.into_iter().map(NodeName::as_str))
}

/// The port of the hubs, if one of them is on this provider.
pub(crate) fn hub_port(network: Option<&Network>, provider: &str, desired: &[DesiredNode]) -> Option<u16> {
    let Settings { hub, port, .. } = &network?.settings;
    desired.iter().any(|node| node.name.group() == *hub && node.provider == provider).then_some(*port)
}

fn entry(verb: ResourceVerb, reason: String) -> ResourceChange {
    ResourceChange::new(verb, ResourceKind::Network, "vpn", reason)
}

/// Changes nothing.
pub(crate) fn changes(
    config: &EngineConfig,
    prepared: &Prepared,
    sites: &SiteNetworks,
    warnings: &mut Vec<String>,
) -> Result<Vec<ResourceChange>, EngineError> {
    let VpnPlan { stored, wanted, .. } = &prepared.vpn;
    let stored = stored.as_deref().filter(|stored| !stored.is_ending);
    let moves = Risk::INTERRUPTS_WORK.only_if(!prepared.observation.machines.is_empty());
    let place = |network: &Network| (network.settings.range, network.settings.hub.clone(), network.settings.port);
    if stored.map(place) != wanted.as_ref().map(place) {
        require_all_nodes(config, stored)?;
    }
    let changes_address = |(node, hub): (&NodeName, &crate::providers::vpn::Member)| {
        hub.tunnel.as_ref().is_some_and(|tunnel| tunnel.is_fixed != prepared.vpn.fixed.contains(node))
    };
    if wanted.is_some()
        && let Some(stored) = stored.filter(|stored| stored.hubs().any(changes_address))
    {
        require_all_nodes(config, Some(stored)).map_err(|error| match error {
            EngineError::Unsupported { message, hint } => {
                refused(message, &format!("keep `fixed_address` as it was, or {hint}"))
            }
            error => error,
        })?;
        warnings.push(
            "the hubs get other public addresses: tunnels pause, and profiles need the new `Endpoint`".to_owned(),
        );
    }
    let Some(wanted) = wanted else {
        let reason = "nodes return to the addresses of their sites, and profiles stop working".to_owned();
        return Ok(prepared
            .vpn
            .is_used()
            .then(|| entry(ResourceVerb::Remove, reason).with_risk(moves))
            .into_iter()
            .collect());
    };
    check_overlaps(sites, wanted)?;
    let Settings { hub, range, port, mtu, .. } = &wanted.settings;
    let what = format!("addresses from {range}, MTU {mtu}, through the group {hub} at UDP port {port}");
    let mut changes = Vec::new();
    match stored {
        None => changes.push(entry(ResourceVerb::Add, what).with_risk(moves)),
        Some(stored) if stored.settings != wanted.settings => {
            let is_lost = |name: &&String| place(stored) != place(wanted) && !stored.people[*name].is_removed;
            let lost: Vec<&str> = stored.people.keys().filter(is_lost).map(String::as_str).collect();
            let lost = if lost.is_empty() { String::new() } else { format!("; {} need new profiles", lost.join(", ")) };
            let change = entry(ResourceVerb::Update, what + &lost).with_digest_of(&wanted.settings);
            changes.push(change.with_risk(moves));
        }
        Some(stored) => changes.extend(outdated(stored, &prepared.replies)),
    }
    warnings.extend(check_hubs(prepared, wanted)?);
    Ok(changes)
}

/// For changes that no node survives without new settings.
fn require_all_nodes(config: &EngineConfig, stored: Option<&Network>) -> Result<(), EngineError> {
    if config.policy.only.is_some() {
        return Err(refused("the change of `vpn` concerns all nodes".to_owned(), "run `muster up` without `--only`"));
    }
    let members = stored.into_iter().flat_map(|stored| &stored.members);
    let invited: Vec<_> = members.filter(|(_, it)| it.is_invited && it.tunnel.is_some()).map(|it| it.0).collect();
    if invited.is_empty() {
        return Ok(());
    }
    let message = format!("this change of `vpn` would cut off {}, which only the hubs reach", names(invited));
    Err(refused(message, "remove these nodes first, and invite them again afterwards"))
}

/// Nodes that have missed a change, or that have one which this state lacks.
fn outdated(stored: &Network, replies: &Replies) -> Option<ResourceChange> {
    let tunnels = stored.members.keys().filter_map(|node| Some((node, tunnel_of(replies, node)?)));
    let differs =
        |(node, tunnel): &(&NodeName, Status)| stored.config_for(node).is_some_and(|it| it.digest() != tunnel.digest);
    let tunnels: Vec<_> = tunnels.filter(differs).collect();
    let nodes = names(tunnels.iter().map(|(node, _)| *node));
    if tunnels.iter().any(|(_, tunnel)| tunnel.serial > stored.serial) {
        let reason = format!("{nodes} get the older peers of this state; check them with `muster vpn peer ls`");
        return Some(entry(ResourceVerb::Update, reason).with_risk(Risk::OPENS_ACCESS));
    }
    (!tunnels.is_empty()).then(|| entry(ResourceVerb::Update, format!("sends the current peers to {nodes}")))
}

/// A new machine for a hub has a new key, which invited nodes learn only through another hub.
fn check_hubs(prepared: &Prepared, wanted: &Network) -> Result<Vec<String>, EngineError> {
    let verb =
        |node: &NodeName| prepared.plan.actions().iter().find(|it| it.node == *node && !it.extra).map(|it| it.verb);
    let is_lost = |node: &NodeName| matches!(verb(node), Some(Verb::Create | Verb::Replace | Verb::Remove));
    let mut warnings = Vec::new();
    let people = wanted.people.iter().filter(|(_, person)| is_lost(&person.hub) && !person.is_removed);
    let people: Vec<&str> = people.map(|(name, _)| name.as_str()).collect();
    if !people.is_empty() {
        warnings.push(format!("the profiles of {} stop working with the machine of their hub", people.join(", ")));
    }
    let invited = wanted.members.iter().filter(|(_, member)| member.is_invited && member.tunnel.is_some());
    let invited = names(invited.map(|(node, _)| node));
    if invited.is_empty() || !wanted.hubs().all(|(node, _)| is_lost(node)) {
        return Ok(warnings);
    }
    if wanted.hubs().any(|(node, _)| matches!(prepared.replies.get(node), Some(Ok(_)))) {
        let message = format!("the plan removes the machines of all hubs, which would cut off {invited}");
        return Err(refused(message, "add a second hub, and replace one after the other"));
    }
    warnings.push(format!("no hub that {invited} knows is left; `muster vpn invite` connects such a node again"));
    Ok(warnings)
}

/// The networks that each provider or node already uses.
pub(crate) type SiteNetworks = Vec<(String, Vec<ipnet::IpNet>)>;

/// Reads the networks at the sites of the nodes that have no tunnel yet.
pub(crate) async fn site_networks(
    config: &EngineConfig,
    desired_state: &dyn DesiredState,
    prepared: &Prepared,
) -> SiteNetworks {
    let Some(wanted) = &prepared.vpn.wanted else { return Vec::new() };
    let is_new = |node: &&DesiredNode| wanted.members.get(&node.name).is_some_and(|member| member.tunnel.is_none());
    let new: Vec<&DesiredNode> = prepared.desired.iter().filter(is_new).collect();
    let of_providers: BTreeSet<&str> = new.iter().map(|node| node.provider.as_str()).collect();
    let of_providers = of_providers.into_iter().filter_map(|provider| {
        let settings = muster_doc::parse(&mut SourceMap::default(), provider, &desired_state.settings(provider)?).0?;
        Some((format!("the provider `{provider}`"), vec![parse_network(settings.get("subnet")?.as_str()?)?]))
    });
    let mut used: Vec<_> = of_providers.collect();
    let of_nodes = new.iter().map(async |node| {
        let facts = prepared.known.members.0.get(&node.name).and_then(|member| member.facts.as_ref());
        let interfaces = facts.into_iter().flat_map(|facts| &facts.interfaces).filter(|it| it.interface != INTERFACE);
        let mut networks: Vec<_> = interfaces.map(muster_types::InterfaceAddress::subnet).collect();
        let own = prepared.observation.machine(&node.name).filter(|_| node.provider != INVITED).and_then(site_address);
        networks.extend(own.filter(IpAddr::is_ipv4).and_then(|address| parse_network(&address.to_string())));
        // A host that does not answer is reported by its own check.
        if let Some((hosts, host)) = config.providers.existing_hosts().zip(host_of(node))
            && let Ok(text) =
                NodeScript::new(NETWORKS_SCRIPT, config.limits.list).stdout(Access::Login(hosts, host)).await
        {
            networks.extend(networks_in(&text).into_iter().map(ipnet::IpNet::V4));
        }
        (node.name.to_string(), networks)
    });
    used.extend(join_all(of_nodes).await);
    used
}

/// Each agent checks its routes again before it creates its tunnel.
fn check_overlaps(sites: &SiteNetworks, wanted: &Network) -> Result<(), EngineError> {
    let range = wanted.settings.range;
    for (user, networks) in sites {
        if let Some(network) = networks.iter().find(|it| matches!(it, ipnet::IpNet::V4(it) if range.overlaps(*it))) {
            let message = format!("the range {range} of the VPN overlaps {network}, which {user} uses");
            return Err(refused(message, "choose a `range` under `vpn` that no site uses"));
        }
    }
    Ok(())
}
