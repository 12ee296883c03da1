//! Carries out the plan of a VPN: before the nodes of a run, for each of them, and after them.
#![expect(clippy::disallowed_methods, reason = "these are steps of an approved run")]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use muster_provider::{Machine, PUBLIC_ADDRESS_TAG};
use muster_stdx::Backoff;
use muster_types::{InterfaceAddress, NodeName, Phase, Timestamp, fold_names, is_announceable};
use muster_wireguard::{INTERFACE, KEY, LEAVE, PublicKey, with_port};
use tokio::time::{Instant, timeout};

use super::network::TunnelEnd;
use super::plan::{VpnPlan, too_small, tunnel_of};
use super::{INVITED, Network, Vpn, fixed_addresses, site_address};
use crate::agents::link::{LinkError, Replies};
use crate::compile::DesiredNode;
use crate::inspect::facts::Reports;
use crate::inspect::foreign_data::host_of;
use crate::node::context::NodeRun;
use crate::run::RunContext;
use crate::run::fault::{Fault, Stop};
use crate::{EngineConfig, EngineError};

const RECORD: &str = "record the VPN";
/// Hubs that have not taken the key of a node get it again after this time.
const RESEND_AFTER: Duration = Duration::from_secs(5);

type Key = (PublicKey, Vec<InterfaceAddress>);

/// Records the VPN. Running nodes move into it only when the tunnels of all of them work.
pub(crate) async fn begin(
    context: RunContext<'_>,
    plan: &VpnPlan,
    desired: &[DesiredNode],
    reports: Reports<'_>,
) -> Result<(), EngineError> {
    let config = context.config;
    let Some(vpn) = config.providers.vpn().filter(|_| plan.is_used()) else { return Ok(()) };
    context.hold.check()?;
    let Some(wanted) = &plan.wanted else {
        return vpn.update(|network| network.is_ending = true).map(drop).map_err(EngineError::store(RECORD));
    };
    let moving =
        desired.iter().filter(|node| plan.moves(reports.observation, &node.name) || plan.redirects(&node.name));
    let moving = moving.filter(|node| matches!(reports.replies.get(&node.name), Some(Ok(_))));
    let keys = join_all(moving.map(async |node| {
        let machine = reports.observation.machine(&node.name)?;
        Some((node, machine, ask_key(config, &node.name, *machine.addresses.first()?).await))
    }));
    let keys: Vec<_> = keys.await.into_iter().flatten().collect();
    let fits = vpn.replace(|stored| {
        let mut network = stored.clone().unwrap_or_else(|| Network::new(wanted.settings.clone()));
        let fits = network.admit(&wanted.settings, &plan.nodes);
        network.fixed.clone_from(&plan.fixed);
        // Also for hubs that do not answer.
        for node in desired.iter().filter(|node| plan.redirects(&node.name)) {
            if let Some(machine) = reports.observation.machine(&node.name) {
                set_endpoints(&mut network, node, machine);
            }
        }
        for (node, machine, key) in &keys {
            if let Ok(key) = key {
                register(&mut network, node, machine, key);
            }
        }
        if fits {
            *stored = Some(network);
        }
        fits
    });
    if !fits.map_err(EngineError::store(RECORD))? {
        return Err(too_small(&wanted.settings));
    }
    let (hubs, others): (Vec<_>, _) = keys.iter().map(|(node, ..)| &node.name).partition(|node| wanted.is_hub(node));
    // New hubs get their machines later in this run.
    let needs_hub = !hubs.is_empty();
    for (nodes, needs_hub) in [(hubs, false), (others, needs_hub)] {
        let tests = nodes.into_iter().map(async |node| test_tunnel(config, vpn, node, needs_hub).await);
        let tested = join_all(tests).await.into_iter().collect::<Result<(), _>>();
        if tested.is_err() && plan.stored.as_ref().is_none_or(|stored| stored.is_ending) {
            // No node has moved, so all keep the addresses of their sites.
            let links =
                keys.iter().map(|(node, ..)| config.links.node(&node.name, wanted.members[&node.name].address.into()));
            join_all(links.map(async |link| link.ask(&LEAVE, &()).await)).await;
            vpn.update(|network| network.is_ending = true).map_err(EngineError::store(RECORD))?;
        }
        tested?;
    }
    Ok(())
}

async fn test_tunnel(config: &EngineConfig, vpn: &Vpn, node: &NodeName, needs_hub: bool) -> Result<(), EngineError> {
    let mut backoff = Backoff::from_millis(50, 1000).within(config.limits.list);
    let Fault { reason, hint, .. } = loop {
        match vpn.send(&*config.links, node).await {
            Ok(tunnel) if tunnel.hub.is_some() || !needs_hub => return Ok(()),
            Err(error) if !error.is_temporary() => break fault(&error),
            _ if backoff.wait().await => {}
            Ok(_) => break no_answer(&endpoints_for(vpn, node), config.limits.list),
            Err(error) => break fault(&error),
        }
    };
    Err(EngineError::Tunnel { node: node.clone(), reason, hint })
}

fn endpoints_for(vpn: &Vpn, node: &NodeName) -> String {
    let config = vpn.known().and_then(|network| network.config_for(node));
    config.iter().flat_map(|config| config.endpoints().cloned()).collect::<Vec<_>>().join(", ")
}

fn no_answer(endpoints: &str, time: Duration) -> Fault {
    let message = format!("no hub of the VPN has answered within {} s at {endpoints}", time.as_secs());
    Fault::timeout(
        message,
        "allow UDP to that port of the hub, or set `endpoint` under `vpn`; then run `muster up` again",
    )
}

async fn ask_key(config: &EngineConfig, node: &NodeName, address: IpAddr) -> Result<Key, LinkError> {
    config.links.node(node, address).ask(&KEY, &()).await
}

/// Returns the nodes that have not taken their settings.
async fn send_all(config: &EngineConfig, vpn: &Vpn, nodes: Vec<NodeName>) -> Vec<(NodeName, LinkError)> {
    let sent =
        nodes.into_iter().map(|node| async move { vpn.send(&*config.links, &node).await.err().map(|it| (node, it)) });
    let results: Vec<_> = futures_util::stream::iter(sent).buffer_unordered(config.queries_max().await).collect().await;
    results.into_iter().flatten().collect()
}

fn register(network: &mut Network, node: &DesiredNode, machine: &Machine, (key, addresses): &Key) {
    let Some(own) = site_address(machine) else { return };
    let is_local = |found: &&InterfaceAddress| {
        if node.provider == INVITED {
            found.interface != INTERFACE && found.address.is_ipv4()
        } else {
            found.address == own
        }
    };
    let unknown = || InterfaceAddress { interface: String::new(), address: own, prefix: u8::MAX };
    let local = addresses.iter().find(is_local).cloned().unwrap_or_else(unknown);
    // One provider has one network for its machines; existing ones may be anywhere.
    let site = match host_of(node) {
        _ if node.provider == INVITED => format!("node {}", node.name),
        Some(_) => format!("group {}", node.group),
        None => node.provider.clone(),
    };
    if let Some(member) = network.members.get_mut(&node.name) {
        let earlier = member.tunnel.take().filter(|tunnel| tunnel.machine == machine.id);
        let (endpoints, is_fixed) = earlier.map(|tunnel| (tunnel.endpoints, tunnel.is_fixed)).unwrap_or_default();
        member.tunnel = Some(TunnelEnd {
            machine: machine.id.clone(),
            key: *key,
            local,
            site,
            endpoints,
            is_fixed,
            excluded_from: None,
        });
        member.invitation = None;
    }
    set_endpoints(network, node, machine);
}

/// While there are invited nodes, the earlier endpoints of a hub follow the new ones: a wrong one would cut them off for good.
fn set_endpoints(network: &mut Network, node: &DesiredNode, machine: &Machine) {
    let Some(tunnel) = network.members.get(&node.name).and_then(|member| member.tunnel.as_ref()) else { return };
    let mut all = Vec::new();
    if network.is_hub(&node.name) {
        all = endpoints(network, node, machine, tunnel.local.address);
        if network.members.values().any(|member| member.is_invited && member.tunnel.is_some()) {
            let earlier: Vec<_> = tunnel.endpoints.iter().filter(|old| !all.contains(old)).cloned().collect();
            all.extend(earlier);
        }
    }
    if let Some(tunnel) = network.members.get_mut(&node.name).and_then(|member| member.tunnel.as_mut()) {
        tunnel.endpoints = all;
    }
}

/// That of the file; or else the name of the host, the public address, and the address at its site.
fn endpoints(network: &Network, node: &DesiredNode, machine: &Machine, own: IpAddr) -> Vec<String> {
    let position = network.members.keys().filter(|other| network.is_hub(other)).position(|other| *other == node.name);
    let configured = &network.settings.endpoints;
    if let Some(endpoint) = position.and_then(|position| configured.get(position).or(configured.last())) {
        return vec![endpoint.clone()];
    }
    // A name without a dot is probably known only to the owner's `ssh`.
    let listed = host_of(node).and_then(|host| host.get("host")?.get("address")?.as_str());
    let listed = listed.filter(|name| name.parse().map_or(name.contains('.'), is_announceable));
    let own = own.to_string();
    let mut seen = BTreeSet::new();
    let hosts = [listed, machine.tags.get(PUBLIC_ADDRESS_TAG).map(String::as_str), Some(own.as_str())];
    hosts
        .into_iter()
        .flatten()
        .filter(|host| seen.insert(*host))
        .map(|host| with_port(host, network.settings.port))
        .collect()
}

/// Whether the node's tunnel has to be set up or removed. Waits for the first hub.
pub(crate) async fn prepare(node: &mut NodeRun<'_>) -> Result<bool, Stop> {
    let (run, name) = (node.run, &node.name().clone());
    let Some((vpn, network)) = run.config.providers.vpn().and_then(|vpn| Some((vpn, vpn.known()?))) else {
        return Ok(false);
    };
    if network.is_ending {
        return Ok(true);
    }
    if network.is_hub(name) {
        let tunnel = network.members.get(name).and_then(|member| member.tunnel.as_ref());
        if network.fixed.contains(name) || tunnel.is_some_and(|tunnel| tunnel.is_fixed) {
            Box::pin(fixed_addresses::set(node, network.fixed.contains(name))).await?;
        }
        return Ok(true);
    }
    if network.hubs().count() == 0 {
        node.enter(Phase::Joining, "a hub of the VPN").await;
        let of_hubs = run.state.group_of.iter().find(|(other, _)| network.is_hub(other));
        let group = of_hubs.map_or(&network.settings.hub, |(_, group)| group);
        tokio::select! {
            // Both only wait. If there is no hub after all, the next step says so.
            () = vpn.hub_registered() => {}
            _ = run.state.ready(std::slice::from_ref(group)) => {}
            () = tokio::time::sleep(run.config.limits.provider_call) => {}
        }
    }
    let network = vpn.read().map_err(EngineError::store("read the VPN"))?.unwrap_or(network);
    match network.members.get(name).filter(|member| member.is_invited) {
        Some(member) if let Some(invitation) = &member.invitation => {
            node.record.enrol_token = Some(invitation.enrol_token.clone());
        }
        Some(member) if member.tunnel.is_none() => {
            let hint = format!(
                "run the command that `muster vpn invite {name}` prints on that machine, then `muster up` again"
            );
            return Err(Fault::new("no machine has been invited for it", hint).into());
        }
        _ => {}
    }
    Ok(true)
}

/// Returns when the enrolled node reaches a hub, or uses the address at its site again.
pub(crate) async fn connect(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (config, name) = (node.run.config, node.name());
    let Some((vpn, network)) = config.providers.vpn().and_then(|vpn| Some((vpn, vpn.known()?))) else { return Ok(()) };
    node.run.hold.check()?;
    if network.is_ending {
        // The tunnel stays until the services use the other addresses.
        return Ok(node.link()?.ask(&LEAVE, &()).await.map_err(|error| fault(&error))?);
    }
    let (Some(desired), Some(machine)) = (node.desired, &node.machine) else { return Ok(()) };
    let key = ask_key(config, name, node.address()?).await.map_err(|error| fault(&error))?;
    let changed = vpn.update(|network| {
        let before = network.members.get(name).cloned();
        register(network, desired, machine, &key);
        if let Some(tunnel) = network.members.get_mut(name).and_then(|member| member.tunnel.as_mut()) {
            tunnel.is_fixed = network.fixed.contains(name);
        }
        before.as_ref() != network.members.get(name)
    });
    let is_changed = changed.map_err(EngineError::store(RECORD))?.unwrap_or_default();
    if network.is_hub(name) {
        vpn.send(&*config.links, name).await.map_err(|error| fault(&error))?;
        let members = vpn.known().filter(|_| is_changed).map(|network| with_tunnels(&network).cloned().collect());
        // A node that misses this is named at the end of the run.
        timeout(config.limits.ask, send_all(config, vpn, members.unwrap_or_default())).await.ok();
        return Ok(());
    }
    wait_for_hub(node, vpn, is_changed).await
}

fn with_tunnels(network: &Network) -> impl Iterator<Item = &NodeName> {
    network.members.iter().filter(|(_, member)| member.tunnel.is_some()).map(|(node, _)| node)
}

async fn wait_for_hub(node: &mut NodeRun<'_>, vpn: &Vpn, is_changed: bool) -> Result<(), Stop> {
    let (config, begun) = (node.run.config, Instant::now());
    let mut backoff = Backoff::from_millis(50, 1000).within(config.limits.reach);
    let (mut resend_at, mut is_reported) = (if is_changed { begun } else { begun + RESEND_AFTER }, false);
    loop {
        node.run.hold.check()?;
        let network =
            vpn.known().ok_or_else(|| Fault::new("the VPN was removed meanwhile", "run `muster up` again"))?;
        let hubs: Vec<NodeName> = network.hubs().map(|(hub, _)| hub.clone()).collect();
        if hubs.is_empty() {
            let message = format!("no hub of the group {} is set up", network.settings.hub);
            return Err(Fault::new(message, "repair a hub; the next `muster up` continues from here").into());
        }
        if Instant::now() >= resend_at {
            // One hub may be off.
            timeout(config.limits.ask, send_all(config, vpn, hubs)).await.ok();
            resend_at = Instant::now() + RESEND_AFTER;
        }
        match vpn.send(&*config.links, node.name()).await {
            Ok(tunnel) if tunnel.hub.is_some() => return Ok(()),
            Err(error) if !error.is_temporary() => return Err(fault(&error).into()),
            _ => {}
        }
        let endpoints = endpoints_for(vpn, node.name());
        if !backoff.wait().await {
            return Err(no_answer(&endpoints, config.limits.reach).into());
        }
        if !std::mem::replace(&mut is_reported, true) {
            node.enter(Phase::Joining, &format!("a hub of the VPN, at UDP {endpoints}")).await;
        }
    }
}

fn fault(error: &LinkError) -> Fault {
    match error {
        LinkError::Refused { hint, .. } if !hint.is_empty() => Fault::new(format!("its tunnel: {error}"), hint),
        _ => Fault::new(format!("its tunnel: {error}"), "remove the cause, then run `muster up` again"),
    }
}

/// Forgets the nodes that are gone, and sends all others their final peers. `replies` are from before the run.
pub(crate) async fn finish(context: RunContext<'_>, plan: &VpnPlan, replies: &Replies) -> Result<(), EngineError> {
    let config = context.config;
    let Some(vpn) = config.providers.vpn().filter(|_| plan.is_used()) else { return Ok(()) };
    context.hold.check()?;
    let records = config.store.nodes(context.hold.cluster()).await.map_err(EngineError::store("read the nodes"))?;
    let pruned = vpn.replace(|stored| {
        let Some(network) = stored else { return };
        let is_ending = network.is_ending;
        network.members.retain(|node, member| match records.iter().find(|record| record.name == *node) {
            Some(_) => true,
            None => !is_ending && member.invitation.as_ref().is_some_and(|it| Timestamp::now() < it.open.expires_at),
        });
        stored.take_if(|network| is_ending && network.members.is_empty());
    });
    pruned.map_err(EngineError::store(RECORD))?;
    let Some(network) = vpn.known().filter(|network| !network.is_ending) else { return Ok(()) };
    let runs = |node: &NodeName| records.iter().any(|record| record.name == *node && record.phase != Phase::Stopped);
    let is_outdated = |node: &&NodeName| {
        runs(node) && tunnel_of(replies, node).map(|it| it.digest) != network.config_for(node).map(|it| it.digest())
    };
    let failures = send_all(config, vpn, with_tunnels(&network).filter(is_outdated).cloned().collect()).await;
    if let Some((_, error)) = failures.first() {
        let nodes = fold_names(failures.iter().map(|(node, _)| node.as_str()));
        let message = format!("{nodes} may lack the current peers of the VPN until the next `muster up`: {error}");
        context.emitter.warn(None, message).await;
    }
    let is_confirmed = |hub: &NodeName| {
        !network.members.contains_key(hub) || runs(hub) && failures.iter().all(|(node, _)| node != hub)
    };
    let gone = network.people.iter().filter(|(_, person)| person.is_removed && is_confirmed(&person.hub));
    let gone: Vec<_> = gone.collect();
    let forgotten = vpn.update(|network| network.people.retain(|name, person| !gone.contains(&(name, person))));
    forgotten.map(drop).map_err(EngineError::store(RECORD))
}
