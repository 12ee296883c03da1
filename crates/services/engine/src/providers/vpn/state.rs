//! Stores the record of a VPN, sends it to nodes, and gives machines their addresses in it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use muster_pki::{Authority, PkiError};
use muster_provider::{Machine, MachineState, PUBLIC_ADDRESS_TAG};
use muster_store::{Documents, Revision, StoreError, Write};
use muster_types::{ClusterName, MachineId, NodeName, Timestamp};
use muster_wireguard::{CONFIGURE, REMOVE, REPORT, Status};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Network;
use crate::agents::link::{AgentLink, AgentLinks, LinkError};
use crate::compile::OtherAddresses;
use crate::providers::node_tag::node_of;

const DOCUMENT: &str = "vpn.json";
/// The address that a machine has at its site; added when that in the VPN takes its place.
const SITE_ADDRESS_TAG: &str = "muster.site-address";
/// A tunnel may have to start first.
const SEND_TIMEOUT: Duration = Duration::from_secs(20);

/// The VPN of one cluster, which need not have one. Cheap to clone.
#[derive(Clone)]
pub struct Vpn(Arc<Shared>);

struct Shared {
    cluster: ClusterName,
    documents: Documents,
    pki: Documents,
    /// The record as it was last read or written.
    known: watch::Sender<Option<(Revision, Arc<Network>)>>,
    /// By the addresses in the VPN, as this process has seen or planned them.
    routes: Mutex<BTreeMap<IpAddr, Route>>,
}

/// How a provider reaches a node.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) node: NodeName,
    pub(super) machine: MachineId,
    pub(super) address: IpAddr,
}

/// The address that the provider has reported.
pub(crate) fn site_address(machine: &Machine) -> Option<IpAddr> {
    machine.tags.get(SITE_ADDRESS_TAG).and_then(|text| text.parse().ok()).or(machine.addresses.first().copied())
}

/// The addresses of a machine besides that of its node. A stopped one may lack its public address, and keeps the `known` one.
pub(crate) fn other_addresses(machine: &Machine, known: OtherAddresses) -> OtherAddresses {
    let tagged = |tag| machine.tags.get(tag).and_then(|text| text.parse().ok());
    let earlier = known.public.filter(|_| machine.state != MachineState::Running);
    OtherAddresses { site: tagged(SITE_ADDRESS_TAG), public: tagged(PUBLIC_ADDRESS_TAG).or(earlier) }
}

fn unusable(reason: String) -> LinkError {
    LinkError::Untrusted { reason }
}

fn late() -> LinkError {
    LinkError::Unreachable { reason: format!("no answer within {} s", SEND_TIMEOUT.as_secs()) }
}

impl Vpn {
    /// `documents` are those of the cluster, `pki` its keys.
    pub fn new(cluster: ClusterName, documents: Documents, pki: Documents) -> Self {
        Self(Arc::new(Shared { cluster, documents, pki, known: watch::Sender::new(None), routes: Mutex::default() }))
    }

    /// `None` if the cluster has no VPN.
    pub fn read(&self) -> Result<Option<Arc<Network>>, StoreError> {
        let stored = self.0.documents.get(DOCUMENT)?;
        let known = self.0.known.borrow().as_ref().map(|(revision, _)| *revision);
        if stored.as_ref().map(|stored| stored.revision) != known {
            let parsed = stored.map(|stored| self.0.documents.parse(&stored).map(|it| (stored.revision, Arc::new(it))));
            self.0.known.send_replace(parsed.transpose()?);
        }
        Ok(self.known())
    }

    pub(crate) fn known(&self) -> Option<Arc<Network>> {
        self.0.known.borrow().as_ref().map(|(_, network)| Arc::clone(network))
    }

    /// Changes the record, if there is one. Needs no lease: `change` is called again if another process was first.
    pub fn update<R>(&self, mut change: impl FnMut(&mut Network) -> R) -> Result<Option<R>, StoreError> {
        self.replace(|network| network.as_mut().map(&mut change))
    }

    pub(crate) fn replace<R>(&self, mut change: impl FnMut(&mut Option<Network>) -> R) -> Result<R, StoreError> {
        let result = self.0.documents.update(DOCUMENT, |stored| {
            let before: Option<Network> = stored.map(|stored| self.0.documents.parse(&stored)).transpose()?;
            let mut after = before.clone();
            let result = change(&mut after);
            let writes = match after {
                after if after == before => Vec::new(),
                Some(mut network) => {
                    // With the time, it also grows across a restore of the state.
                    let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
                    network.serial = now.max(network.serial + 1);
                    vec![Write::json(DOCUMENT, &network)?]
                }
                None => vec![Write::Remove { name: DOCUMENT.to_owned() }],
            };
            Ok::<_, StoreError>((writes, result))
        })?;
        self.read().map(|_| result)
    }

    /// Sends a node its current settings. Returns when its tunnel has them.
    #[expect(clippy::disallowed_methods, reason = "it records what a node has answered")]
    pub async fn send(&self, links: &dyn AgentLinks, node: &NodeName) -> Result<Status, LinkError> {
        self.forget_dropped_people(links, node).await?;
        let mut is_ahead = false;
        loop {
            let network = self.read().map_err(|error| unusable(error.to_string()))?;
            let config = network.and_then(|network| network.config_for(node));
            let config = config.ok_or_else(|| unusable("it is not in the VPN".to_owned()))?;
            let link = links.node(node, config.interface.address.into());
            let status = timeout(SEND_TIMEOUT, link.ask(&CONFIGURE, &config)).await.map_err(|_| late())??;
            // Newer settings of this record contain ours. Others are from a state that was lost.
            let newest = self.read().ok().flatten().map_or(0, |network| network.serial);
            if status.serial <= newest || std::mem::replace(&mut is_ahead, true) {
                return Ok(status);
            }
            let raised = self.update(|network| network.serial = network.serial.max(status.serial));
            raised.map_err(|error| unusable(error.to_string()))?;
        }
    }

    /// Otherwise a restored state would admit those again who were removed after its backup.
    #[expect(clippy::disallowed_methods, reason = "it records what a node has answered")]
    async fn forget_dropped_people(&self, links: &dyn AgentLinks, hub: &NodeName) -> Result<(), LinkError> {
        // Read first: the report must be younger than each confirmation.
        let Some(known) = self.read().map_err(|error| unusable(error.to_string()))? else { return Ok(()) };
        let mut people: Vec<_> = known.people.values().filter(|it| it.hub == *hub && it.is_admitted).collect();
        let Some(member) = known.members.get(hub).filter(|_| !people.is_empty()) else { return Ok(()) };
        let link = links.node(hub, member.address.into());
        let report = timeout(SEND_TIMEOUT, link.ask(&REPORT, &())).await.map_err(|_| late())??;
        people.retain(|person| person.is_dropped_by(&report));
        let forgotten = self.update(|network| network.people.retain(|_, person| !people.contains(&&*person)));
        forgotten.map(drop).map_err(|error| unusable(error.to_string()))
    }

    /// Removes the tunnel of a node that has left a VPN which ends, and with the last one the record.
    pub async fn remove_tunnel(&self, link: &(dyn AgentLink + 'static), node: &NodeName) -> Result<(), LinkError> {
        timeout(SEND_TIMEOUT, link.ask(&REMOVE, &())).await.map_err(|_| late())??;
        let forgotten = self.replace(|stored| {
            if let Some(network) = stored.as_mut().filter(|network| network.is_ending) {
                network.members.remove(node);
                stored.take_if(|network| network.members.is_empty());
            }
        });
        forgotten.map_err(|error| unusable(error.to_string()))
    }

    /// Returns when a hub has a key.
    pub(crate) async fn hub_registered(&self) {
        let has_hub =
            |known: &Option<(Revision, Arc<Network>)>| known.as_ref().is_none_or(|it| it.1.hubs().count() > 0);
        // The sender belongs to `self`.
        drop(self.0.known.subscribe().wait_for(has_hub).await);
    }

    pub(super) fn authority(&self) -> Result<Option<Authority>, PkiError> {
        Authority::open(&self.0.pki, &self.0.cluster)
    }

    /// Gives a machine the address that its node has in `network`, or else its own again. Of several machines of one node, that
    /// address leads to the one that is `current`, or else to the registered one.
    pub(crate) fn place(&self, network: Option<&Network>, machine: &mut Machine, is_current: bool) {
        let node = node_of(machine);
        let member = network.filter(|network| !network.is_ending).and_then(|network| network.members.get(&node));
        let Some(member) = member else {
            if let Some(own) = machine.tags.remove(SITE_ADDRESS_TAG).and_then(|text| text.parse().ok()) {
                machine.addresses = vec![own];
            }
            return;
        };
        let address = IpAddr::from(member.address);
        let Some(own) = site_address(machine).or(member.is_invited.then_some(address)) else { return };
        machine.tags.insert(SITE_ADDRESS_TAG.to_owned(), own.to_string());
        machine.addresses = vec![address];
        let is_registered = |id: &MachineId| member.tunnel.as_ref().is_some_and(|tunnel| tunnel.machine == *id);
        let mut routes = self.0.routes.lock();
        let is_better = |old: &Route| old.machine == machine.id || old.node != node || is_registered(&machine.id);
        if is_current || routes.get(&address).is_none_or(is_better) {
            routes.insert(address, Route { node, machine: machine.id.clone(), address: own });
        }
    }

    /// `None` for an address outside of the VPN.
    pub(super) fn route(&self, network: Option<&Network>, address: IpAddr) -> Option<Route> {
        let seen = self.0.routes.lock().get(&address).cloned();
        seen.or_else(|| {
            let (node, member) = network?.node_at(address)?;
            let tunnel = member.tunnel.as_ref()?;
            Some(Route { node: node.clone(), machine: tunnel.machine.clone(), address: tunnel.local.address })
        })
    }
}
