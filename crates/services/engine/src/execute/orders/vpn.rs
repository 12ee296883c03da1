//! Carries out the plan of a VPN before the nodes of a run, and after them.
#![expect(clippy::disallowed_methods, reason = "these are steps of an approved run")]

use futures_util::future::join_all;
use muster_stdx::Backoff;
use muster_types::{NodeName, Phase, Timestamp, fold_names};
use muster_wireguard::LEAVE;

use crate::agents::link::Replies;
use crate::compile::DesiredNode;
use crate::execute::orders::{Execution, Round, Stage};
use crate::inspect::facts::Reports;
use crate::planning::orders::{Allocated, VpnOrders};
use crate::planning::vpn::{VpnPlan, too_small, tunnel_of};
use crate::providers::vpn::{Network, Vpn};
use crate::run::RunContext;
use crate::run::fault::Fault;
use crate::run::tunnels::{
    RECORD, ask_key, endpoints_for, fault, no_answer, register, send_all, set_endpoints, with_tunnels,
};
use crate::{EngineConfig, EngineError};

impl VpnOrders {
    pub(super) async fn apply(&self, stage: Stage, execution: &Execution<'_>) -> Result<(), EngineError> {
        let Execution { context, vpn, desired, reports, .. } = *execution;
        let is_ending = context.config.providers.vpn().and_then(Vpn::known).is_some_and(|network| network.is_ending);
        match stage {
            Stage::Begin => begin(context, vpn, desired, reports).await,
            Stage::AfterNodes => finish(context, vpn, reports.replies).await,
            // While the VPN ends, tunnels may still need the address; see `Kind::Tunnels`.
            Stage::End if !is_ending && matches!(execution.orders.round, Round::Only | Round::Last(_)) => {
                context.hold.check()?;
                release(&self.unused).await
            }
            Stage::BeforeNodes | Stage::End => Ok(()),
        }
    }
}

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

pub(crate) async fn release(unused: &Allocated) -> Result<(), EngineError> {
    for (provider, address) in unused {
        let cloud = provider.capabilities().fixed_addresses.expect("this provider has listed it");
        cloud
            .release_address(address)
            .await
            .map_err(EngineError::provider(provider.name(), "release a fixed address"))?;
    }
    Ok(())
}
