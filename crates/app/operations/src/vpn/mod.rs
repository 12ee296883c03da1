//! Shows the VPN of a cluster, and lets people and machines into it.

pub mod invitations;
pub mod join;
pub mod people;
pub mod status;

use std::sync::Arc;

use futures_util::future::join_all;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::run::{Consent, DirectGoal, DirectProposal, Permit};
use muster_engine::vpn::{Network, Vpn};
use muster_engine::{LinkError, TransportLinks};
use muster_types::NodeName;

/// A cluster that has a VPN.
struct OpenVpn {
    opened: Opened,
    vpn: Vpn,
    links: TransportLinks,
    /// As it was when the cluster was opened.
    network: Arc<Network>,
}

impl OpenVpn {
    /// `None` if the cluster has no VPN.
    async fn find(context: &Context) -> Result<Option<Self>, Failure> {
        Ok(Self::find_any(context).await?.filter(|open| !open.network.is_ending))
    }

    /// Also one that is being removed, whose profiles work until then.
    async fn find_any(context: &Context) -> Result<Option<Self>, Failure> {
        let opened = context.open(None).await?;
        let Some(vpn) = opened.providers.vpn().cloned() else { return Ok(None) };
        let Some(network) = vpn.read()? else { return Ok(None) };
        Ok(Some(Self { links: opened.links()?, opened, vpn, network }))
    }

    async fn open(context: &Context) -> Result<Self, Failure> {
        Self::find(context).await?.ok_or_else(no_vpn)
    }

    /// Asks the guards whether somebody may be let in.
    async fn admission(&self, context: &Context) -> Result<Permit, Failure> {
        let engine = self.opened.engine("vpn", EngineOptions::default())?.engine;
        DirectGoal::Admit.permit(&engine, &self.opened, context).await
    }

    fn revocation(&self) -> Result<Permit, Failure> {
        Ok(DirectProposal::revocation(&self.opened.name).approve(&Consent::default())?)
    }

    async fn send(&self, permit: &Permit, hub: &NodeName) -> Result<(), LinkError> {
        permit.send_vpn(&self.vpn, &self.links, hub).await
    }

    /// Changes the record, unless `change` fails.
    fn update<R>(
        &self,
        permit: &Permit,
        mut change: impl FnMut(&mut Network) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        let updated = permit.update_vpn(&self.vpn, |network| {
            let mut changed = network.clone();
            change(&mut changed).inspect(|_| *network = changed)
        });
        updated?.ok_or_else(no_vpn)?
    }

    /// Sends all hubs their settings, and returns those that have not confirmed them.
    async fn send_to_hubs(&self, permit: &Permit) -> Vec<(&NodeName, LinkError)> {
        let sent = self.network.hubs().map(async |(hub, _)| Some((hub, self.send(permit, hub).await.err()?)));
        join_all(sent).await.into_iter().flatten().collect()
    }
}

pub fn no_vpn() -> Failure {
    Failure::new(
        "the cluster has no VPN",
        "`muster up` sets it up if the file has `vpn: { hub: GROUP }`, also after a takeover",
        ExitStatus::FAILED,
    )
}

fn no_address() -> Failure {
    let hint = "remove unused profiles, or choose a larger `range` under `vpn`";
    Failure::new("the range of the VPN has no free address", hint, ExitStatus::FAILED)
}

fn silent_hub(hub: &NodeName, error: &LinkError, hint: impl Into<String>) -> Failure {
    Failure::new(format!("the hub {hub} does not answer: {error}"), hint, ExitStatus::UNREACHABLE)
}
