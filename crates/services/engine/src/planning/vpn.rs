//! Plans the addresses of nodes in the VPN, and finds the nodes whose tunnels have to change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_provider::PUBLIC_ADDRESS_TAG;
use muster_types::NodeName;
use muster_wireguard::{Report, Status, with_port};

use crate::agents::link::{Agents, Replies};
use crate::compile::DesiredNode;
use crate::inspect::facts::{agents, query_agents};
use crate::inspect::observe::Observation;
use crate::providers::vpn::network::{Candidate, TunnelEnd};
use crate::providers::vpn::{INVITED, Network, Settings};
use crate::{EngineConfig, EngineError, SelectedProvider};

/// The VPN before and after a run.
#[derive(Default)]
pub(crate) struct VpnPlan {
    pub(crate) stored: Option<Arc<Network>>,
    pub(crate) wanted: Option<Network>,
    /// With their planned addresses.
    pub(crate) nodes: Vec<Candidate>,
    /// The hubs that are to have a fixed address, which their provider does not give by itself.
    pub(crate) fixed: BTreeSet<NodeName>,
}

pub(crate) fn refused(message: String, hint: &str) -> EngineError {
    EngineError::Unsupported { message, hint: hint.to_owned() }
}

pub(crate) fn too_small(settings: &Settings) -> EngineError {
    refused(
        format!("the range {} of the VPN has too few addresses", settings.range),
        "choose a larger `range` under `vpn`",
    )
}

pub(crate) fn tunnel_of(replies: &Replies, node: &NodeName) -> Option<Status> {
    Report::of(replies.get(node)?.as_ref().ok()?)?.tunnel
}

impl VpnPlan {
    /// Gives the machines of the observation the addresses that they are to have. A node that the state does not know keeps the
    /// address that it reports.
    pub(crate) fn new(
        config: &EngineConfig,
        settings: Option<&Settings>,
        desired: &[DesiredNode],
        (observation, replies): (&mut Observation, &Replies),
    ) -> Result<Self, EngineError> {
        let Some(vpn) = config.providers.vpn() else { return Ok(Self::default()) };
        let mut plan = Self { stored: vpn.known(), ..Self::default() };
        if let Some(settings) = settings {
            let candidate = |node: &DesiredNode| Candidate {
                name: node.name.clone(),
                is_invited: node.provider == INVITED,
                preferred: tunnel_of(replies, &node.name).map(|tunnel| tunnel.address),
            };
            plan.nodes = desired.iter().map(candidate).collect();
            let mut wanted = plan.stored.as_deref().cloned().unwrap_or_else(|| Network::new(settings.clone()));
            if !wanted.admit(settings, &plan.nodes) {
                return Err(too_small(settings));
            }
            plan.nodes.iter_mut().for_each(|node| node.preferred = Some(wanted.members[&node.name].address));
            let needs_address = |node: &&DesiredNode| {
                let has_others = |provider: SelectedProvider| provider.capabilities().fixed_addresses.is_some();
                settings.fixed_address == Some(true)
                    && wanted.is_hub(&node.name)
                    && config.providers.named(&node.provider).is_ok_and(has_others)
            };
            plan.fixed = desired.iter().filter(needs_address).map(|node| node.name.clone()).collect();
            plan.wanted = Some(wanted);
            config.providers.existing_hosts().inspect(|hosts| hosts.allow_equal_addresses());
        }
        let current: BTreeSet<_> = observation.assignment.machines.values().map(|it| it.machine.clone()).collect();
        for (id, machine) in &mut observation.machines {
            vpn.place(plan.wanted.as_ref(), machine, current.contains(id));
        }
        Ok(plan)
    }

    /// Queries the agents at their planned addresses.
    pub(crate) async fn with_replies(
        config: &EngineConfig,
        settings: Option<&Settings>,
        desired: &[DesiredNode],
        observation: &mut Observation,
    ) -> Result<(Self, Agents, Replies), EngineError> {
        let mut replies = Replies::new();
        let mut plan = Self::new(config, settings, desired, (observation, &replies))?;
        let mut links = agents(config, observation);
        replies = query_agents(config, &links).await;
        if plan.wanted.is_some() {
            let informed = Self::new(config, settings, desired, (observation, &replies))?;
            if informed.wanted != plan.wanted {
                (plan, links) = (informed, agents(config, observation));
            }
        }
        Ok((plan, links, replies))
    }

    pub(crate) fn is_used(&self) -> bool {
        self.stored.is_some() || self.wanted.is_some()
    }

    /// Whether the run gives a node another address than it has.
    pub(crate) fn moves(&self, observation: &Observation, node: &NodeName) -> bool {
        let addresses = observation.records.get(node).zip(observation.machine(node));
        self.is_used() && addresses.is_some_and(|(record, machine)| record.addresses != machine.addresses)
    }

    /// Whether the run changes where a node with a tunnel finds the hubs.
    pub(crate) fn redirects(&self, node: &NodeName) -> bool {
        let Some((stored, wanted)) = self.stored.as_ref().zip(self.wanted.as_ref()) else { return false };
        let (old, new) = (&stored.settings, &wanted.settings);
        (&old.hub, old.port, &old.endpoints) != (&new.hub, new.port, &new.endpoints)
            && wanted.members.get(node).is_some_and(|member| member.tunnel.is_some())
    }

    /// A cloud may give a hub another address whenever it is started.
    fn has_other_endpoint(&self, observation: &Observation, node: &NodeName, tunnel: &TunnelEnd) -> bool {
        let Some(wanted) = self.wanted.as_ref().filter(|wanted| wanted.is_hub(node)) else { return false };
        let public = observation.machine(node).and_then(|machine| machine.tags.get(PUBLIC_ADDRESS_TAG));
        let public = public.filter(|_| wanted.settings.endpoints.is_empty());
        tunnel.is_fixed != self.fixed.contains(node)
            || public.is_some_and(|public| !tunnel.endpoints.contains(&with_port(public, wanted.settings.port)))
    }

    /// Nodes whose tunnel is missing or has to go are configured, for these reasons.
    pub(crate) fn reasons(&self, observation: &Observation, replies: &Replies) -> BTreeMap<NodeName, &'static str> {
        let mut reasons = BTreeMap::new();
        for (node, reply) in replies.iter().filter(|_| self.is_used()) {
            let Ok(status) = reply else { continue };
            let (report, member) = (Report::of(status), self.wanted.as_ref().and_then(|it| it.members.get(node)));
            let tunnel = report.as_ref().and_then(|report| report.tunnel.as_ref());
            let running = tunnel.map(|tunnel| (tunnel.key, tunnel.address));
            let reason = match member {
                Some(_) if self.moves(observation, node) => "it gets an address in the VPN",
                Some(member)
                    if running.is_none() || running != member.tunnel.as_ref().map(|it| (it.key, member.address)) =>
                {
                    "its tunnel is not set up"
                }
                Some(member)
                    if member.tunnel.as_ref().is_some_and(|it| self.has_other_endpoint(observation, node, it)) =>
                {
                    "it gets another public address in the VPN"
                }
                None if report.is_some() || self.moves(observation, node) => "it leaves the VPN",
                _ => continue,
            };
            reasons.insert(node.clone(), reason);
        }
        reasons
    }
}
