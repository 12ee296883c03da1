//! Brings one node into the VPN, or out of it.
#![expect(clippy::disallowed_methods, reason = "these are steps of an approved run")]

use std::time::Duration;

use muster_stdx::Backoff;
use muster_types::{NodeName, Phase};
use muster_wireguard::LEAVE;
use tokio::time::{Instant, timeout};

use crate::EngineError;
use crate::node::context::NodeRun;
use crate::node::join::fixed_address;
use crate::providers::vpn::Vpn;
use crate::run::fault::{Fault, Stop};
use crate::run::tunnels::{RECORD, ask_key, endpoints_for, fault, no_answer, register, send_all, with_tunnels};

/// Hubs that have not taken the key of a node get it again after this time.
const RESEND_AFTER: Duration = Duration::from_secs(5);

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
            Box::pin(fixed_address::set(node, network.fixed.contains(name))).await?;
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
