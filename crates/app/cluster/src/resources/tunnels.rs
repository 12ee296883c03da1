//! Removes the tunnels of a VPN that ends after all else, and names the services whose nodes get other addresses.

use std::net::IpAddr;

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_app::error::Failure;
use muster_engine::vpn::{Network, Vpn};
use muster_engine::{AgentLinks as _, Resource};
use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_types::{Phase, ResourceKind};

use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use crate::context::Context;
use crate::open::Opened;
use crate::services::{self, ServiceClient};

pub(super) struct Tunnels;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for Tunnels {
    /// The services that may run on nodes which move.
    type Seen = Vec<String>;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Self::Seen, Failure> {
        if inputs.moved.is_empty() {
            return Ok(Vec::new());
        }
        let catalog = services::stored(&inputs.cluster.opened.name, inputs.context)?;
        let mut all = catalog.map(|catalog| catalog.services).unwrap_or_default();
        all.retain(|_, it| !it.stopped && inputs.moved.keys().any(|node| it.allowed.contains(node.as_str())));
        Ok(all.into_keys().collect())
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, moving: Self::Seen) -> Result<ResourcePlan<'a>, Failure> {
        let entry = |service: String| {
            let name = muster_failover::base_name(&service);
            let reason = format!(
                "it leads to another address afterwards; if {name} listens only on the old one, run `muster service restart {name}`"
            );
            ResourceChange::new(ResourceVerb::Update, ResourceKind::Network, format!("{name}.service"), reason)
                .with_risk(Risk::INTERRUPTS_WORK)
        };
        let mut changes: Vec<ResourceChange> = moving.into_iter().map(entry).collect();
        changes.dedup();
        // The engine has planned the removal.
        Ok(ResourcePlan::of(changes).with_orders(Removal { opened: &inputs.cluster.opened, context: inputs.context }))
    }

    async fn plan_removal(&self, _: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        // Tunnels end with their machines.
        ResourcePlan::default()
    }

    async fn conditions(&self, _: HealthInputs<'p>) -> Result<(), Failure> {
        // That of the VPN covers them.
        Ok(())
    }
}

struct Removal<'a> {
    opened: &'a Opened,
    context: &'a Context,
}

#[async_trait]
impl Orders for Removal<'_> {
    async fn apply(&self, stage: Stage, execution: &mut Execution<'_>) -> Result<(), Failure> {
        if stage == Stage::AfterNodes
            && !execution.has_stopped
            && let Some(vpn) = self.opened.providers.vpn()
            && let Some(network) = vpn.read()?.filter(|network| network.is_ending)
        {
            let removing = execution.token.run_until_cancelled(Box::pin(self.remove(vpn, &network))).await;
            for problem in removing.transpose()?.unwrap_or_default() {
                self.context.reporter.problem(&problem, "run `muster up` again");
                execution.is_complete = false;
            }
        }
        Ok(())
    }
}

impl Removal<'_> {
    /// Returns why tunnels remain.
    async fn remove(&self, vpn: &Vpn, network: &Network) -> Result<Vec<String>, Failure> {
        let Self { opened, context } = *self;
        let is_in_vpn = |address: IpAddr| network.node_at(address).is_some();
        if services::exist(&opened.name, context) {
            let client = ServiceClient::look(opened, None, context).await?;
            let has_moved = client.catalog.as_ref().is_some_and(|catalog| {
                client.answers.iter().all(|(node, answer)| {
                    answer.serial == catalog.serial && !catalog.nodes.get(node).is_some_and(|it| is_in_vpn(it.address))
                })
            });
            if !has_moved || client.require_majority().is_err() {
                return Ok(vec!["the tunnels stay, because services still use them".to_owned()]);
            }
        }

        // While the record of the VPN exists, so that the next run would try again.
        for provider in opened.providers.each() {
            let Some(cloud) = provider.capabilities().fixed_addresses else { continue };
            for address in cloud.fixed_addresses().await? {
                cloud.release_address(&address).await?;
            }
        }

        let (links, mut records) = (opened.links()?, opened.nodes().await?);
        links.under(opened.store.generation(&opened.name).await?);
        records.retain(|record| record.phase == Phase::Ready && network.members.contains_key(&record.name));
        let removals = records.iter().map(async |record| {
            let address = record.addresses.first().filter(|address| !is_in_vpn(**address))?;
            let error = vpn.remove_tunnel(&*links.node(&record.name, *address), &record.name).await.err()?;
            Some(format!("the tunnel of {} was not removed: {error}", record.name))
        });
        Ok(join_all(removals).await.into_iter().flatten().collect())
    }
}
