//! Combines the providers of a cluster. Callers select one by its name or by a machine that it has.
//!
//! Ids of machines are unique in a cluster. Those of its first provider are the provider's own ids. Those of further providers
//! start with the provider's name, as in `docker://3f2a`.

mod combined;
mod dialer;
pub(crate) mod node_tag;
mod selected;
pub(crate) mod token;
pub(crate) mod volume_node;
pub mod vpn;

pub use selected::SelectedProvider;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use muster_provider::{
    Capabilities, CloudResources, Disks, Faults, Machine, NetworkBoot, Provider, ProviderError, Snapshots,
};
use muster_types::MachineId;
use parking_lot::Mutex;

use crate::EngineError;
use crate::providers::vpn::Vpn;

/// Separates the name of a provider from its own id of a machine.
const SEPARATOR: &str = "://";

/// The providers of one cluster.
#[derive(Clone)]
pub struct Providers {
    /// Never empty. The cluster's first provider comes first.
    members: Arc<Vec<Member>>,
    /// The provider of each address that was seen. Nodes of a cluster have different addresses.
    addresses: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    /// What each provider last returned for `Changes::changed`.
    changes: Arc<Mutex<Vec<u64>>>,
    log: Option<Arc<dyn CallLog>>,
    vpn: Option<Vpn>,
}

/// For a provider that needs the others, and must not keep itself alive.
pub struct WeakProviders {
    members: Weak<Vec<Member>>,
    addresses: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    vpn: Option<Vpn>,
}

impl WeakProviders {
    pub fn upgrade(&self) -> Option<Providers> {
        let addresses = Arc::clone(&self.addresses);
        Some(Providers {
            members: self.members.upgrade()?,
            addresses,
            changes: Arc::default(),
            log: None,
            vpn: self.vpn.clone(),
        })
    }
}

#[derive(Clone)]
struct Member {
    name: String,
    provider: Arc<dyn Provider>,
}

/// A machine at its provider.
struct Located<'a> {
    index: usize,
    provider: &'a dyn Provider,
    /// The provider's own id.
    id: MachineId,
}

/// A finished call that may have changed something.
pub(crate) struct Call<'a> {
    pub(crate) order: &'a str,
    pub(crate) machine: Option<&'a MachineId>,
    pub(crate) error: Option<&'a ProviderError>,
    pub(crate) took: Duration,
}

/// Receives every call that may change something, and every machine that is seen.
#[async_trait]
pub(crate) trait CallLog: Send + Sync {
    fn seen(&self, machine: &Machine);

    async fn called(&self, call: Call<'_>);

    async fn warned(&self, message: String);
}

impl Providers {
    /// The provider of a cluster that has one, or the first of several.
    pub fn new(name: impl Into<String>, provider: Arc<dyn Provider>) -> Self {
        Self {
            members: Arc::new(vec![Member { name: name.into(), provider }]),
            addresses: Arc::default(),
            changes: Arc::default(),
            log: None,
            vpn: None,
        }
    }

    /// Adds another provider.
    pub fn and(mut self, name: impl Into<String>, provider: Arc<dyn Provider>) -> Self {
        Arc::make_mut(&mut self.members).push(Member { name: name.into(), provider });
        self
    }

    /// Puts another provider in the place of the one with this name, if there is one.
    pub fn replacing(mut self, name: &str, provider: Arc<dyn Provider>) -> Self {
        if let Some(index) = self.members.iter().position(|member| member.name == name) {
            Arc::make_mut(&mut self.members)[index].provider = provider;
        }
        self
    }

    /// From now on, machines have the addresses of their nodes in this VPN, while the cluster has one.
    pub fn with_vpn(self, vpn: Vpn) -> Self {
        Self { vpn: Some(vpn), ..self }
    }

    pub fn vpn(&self) -> Option<&Vpn> {
        self.vpn.as_ref()
    }

    pub fn downgrade(&self) -> WeakProviders {
        WeakProviders {
            members: Arc::downgrade(&self.members),
            addresses: Arc::clone(&self.addresses),
            vpn: self.vpn.clone(),
        }
    }

    pub(crate) fn logged(self, log: Arc<dyn CallLog>) -> Self {
        Self { log: Some(log), ..self }
    }

    /// The name of the cluster's first provider.
    pub fn name(&self) -> &str {
        &self.members[0].name
    }

    pub fn first(&self) -> SelectedProvider {
        self.select(0)
    }

    pub fn are_several(&self) -> bool {
        self.members.len() > 1
    }

    /// Selects each provider of the cluster in turn.
    pub fn each(&self) -> impl Iterator<Item = SelectedProvider> + '_ {
        (0..self.members.len()).map(|index| self.select(index))
    }

    /// Selects the provider with this name.
    pub fn named(&self, name: &str) -> Result<SelectedProvider, EngineError> {
        let index = self.members.iter().position(|member| member.name == name);
        let index = index.ok_or_else(|| EngineError::ProviderNotOpen { provider: name.to_owned() })?;
        Ok(self.select(index))
    }

    /// Selects a provider by its recorded name; `None` is the cluster's first one.
    pub(crate) fn recorded(&self, name: Option<&str>) -> Result<SelectedProvider, EngineError> {
        name.map_or_else(|| Ok(self.first()), |name| self.named(name))
    }

    /// Selects the provider that has this machine.
    pub fn of(&self, machine: &MachineId) -> SelectedProvider {
        self.select(self.locate(machine).index)
    }

    /// Removes a machine that belongs to no node, outside a run.
    pub async fn destroy_stray(&self, machine: &MachineId) -> Result<(), muster_provider::ProviderError> {
        self.of(machine).destroy(machine).await
    }

    /// The snapshots of the provider that has this machine, and its own id of the machine.
    pub fn snapshots_of(&self, machine: &MachineId) -> Option<(&dyn Snapshots, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.capabilities().snapshots?, at.id))
    }

    /// The same for its disks.
    pub(crate) fn disks_of(&self, machine: &MachineId) -> Option<(&dyn Disks, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.capabilities().disks?, at.id))
    }

    /// The same for a machine that boots from the network, and has no disk.
    pub fn diskless(&self, machine: &MachineId) -> Option<(&dyn NetworkBoot, MachineId)> {
        self.network_boot_of(machine).filter(|(boot, id)| boot.is_diskless(id))
    }

    /// The same for any machine that its provider boots.
    pub(crate) fn network_boot_of(&self, machine: &MachineId) -> Option<(&dyn NetworkBoot, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.capabilities().network_boot?, at.id))
    }

    /// The same for fault injection.
    pub fn faults_of(&self, machine: &MachineId) -> Option<(&dyn Faults, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.capabilities().faults?, at.id))
    }

    /// The same for the other resources of a cloud.
    pub(crate) fn cloud_of(&self, machine: &MachineId) -> Option<(&dyn CloudResources, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.capabilities().cloud_resources?, at.id))
    }

    fn select(&self, index: usize) -> SelectedProvider {
        SelectedProvider { all: self.clone(), index }
    }

    fn capabilities(&self) -> impl Iterator<Item = Capabilities<'_>> {
        self.members.iter().map(|member| member.provider.capabilities())
    }

    fn locate(&self, machine: &MachineId) -> Located<'_> {
        let further = machine.as_str().split_once(SEPARATOR).and_then(|(name, id)| {
            let index = self.members.iter().skip(1).position(|member| member.name == name)? + 1;
            Some((index, MachineId::new(id)))
        });
        let (index, id) = further.unwrap_or_else(|| (0, machine.clone()));
        Located { index, provider: self.members[index].provider.as_ref(), id }
    }

    fn id_in_cluster(&self, index: usize, own: MachineId) -> MachineId {
        if index == 0 { own } else { MachineId::new(format!("{}{SEPARATOR}{own}", self.members[index].name)) }
    }

    /// Gives a machine of this provider its id and address in the cluster, and remembers its own addresses. `is_current`: whether it
    /// is known to be the machine of its node.
    fn found(&self, index: usize, machine: Machine, is_current: bool) -> Machine {
        let mut machine = Machine { id: self.id_in_cluster(index, machine.id), ..machine };
        if self.are_several() {
            let mut addresses = self.addresses.lock();
            addresses.extend(machine.addresses.iter().map(|address| (*address, index)));
        }
        if let Some(vpn) = &self.vpn {
            vpn.place(vpn.known().as_deref(), &mut machine, is_current);
        }
        if let Some(log) = &self.log {
            log.seen(&machine);
        }
        machine
    }
}

#[cfg(test)]
mod tests {
    use muster_provider::fake::FakeCloud;

    use super::*;

    #[test]
    fn an_id_says_which_provider_has_the_machine() {
        let fake = || -> Arc<dyn Provider> { Arc::new(FakeCloud::new().provider()) };
        let providers = Providers::new("local", fake()).and("docker", fake()).and("ssh", fake());
        let located = |id: &str| {
            let Located { index, id, .. } = providers.locate(&MachineId::new(id));
            (index, id.to_string())
        };
        assert_eq!(located("abc"), (0, "abc".to_owned()));
        assert_eq!(located("ssh://root@10.0.0.1:22"), (2, "root@10.0.0.1:22".to_owned()));
        // Own ids of the first provider may look alike.
        assert_eq!(located("local://abc"), (0, "local://abc".to_owned()));
        assert_eq!(located("ec2://i-1"), (0, "ec2://i-1".to_owned()));
        assert_eq!(providers.of(&MachineId::new("docker://1")).name(), "docker");
        assert!(matches!(providers.named("ec2"), Err(EngineError::ProviderNotOpen { .. })));
    }
}
