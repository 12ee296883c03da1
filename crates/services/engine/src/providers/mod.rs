//! Combines the providers of a cluster into one: calls about a machine go to the provider that has it.
//!
//! Ids of machines are unique in a cluster. Those of its first provider are the provider's own ids. Those of further providers
//! start with the provider's name, as in `docker://3f2a`.

mod dialer;
mod routing;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_provider::{CloudResources, Disks, Machine, Provider, ProviderError, Snapshots};
use muster_types::MachineId;
use parking_lot::Mutex;

use crate::EngineError;

/// Separates the name of a provider from its own id of a machine.
const SEPARATOR: &str = "://";

/// The providers of one cluster, of which all or one are selected. As a [`Provider`], it lists and releases the machines of all
/// selected ones. What concerns neither a machine nor a list, such as creating one, goes to the first of them.
#[derive(Clone)]
pub struct Providers {
    /// Never empty. The cluster's first provider comes first.
    members: Arc<Vec<Member>>,
    /// `None`: all.
    selected: Option<usize>,
    /// The provider of each address that was seen. Nodes of a cluster have different addresses.
    addresses: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    /// What each provider last returned for `Provider::changed`.
    changes: Arc<Mutex<Vec<u64>>>,
    log: Option<Arc<dyn CallLog>>,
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
            selected: None,
            addresses: Arc::default(),
            changes: Arc::default(),
            log: None,
        }
    }

    /// Adds another provider.
    pub fn and(mut self, name: impl Into<String>, provider: Arc<dyn Provider>) -> Self {
        Arc::make_mut(&mut self.members).push(Member { name: name.into(), provider });
        self
    }

    pub(crate) fn logged(self, log: Arc<dyn CallLog>) -> Self {
        Self { log: Some(log), ..self }
    }

    /// The name of the selected provider, or of the cluster's first one.
    pub fn name(&self) -> &str {
        &self.members[self.first()].name
    }

    /// The name to record for something on the selected provider: `None` for the cluster's first one.
    pub(crate) fn name_beyond_first(&self) -> Option<String> {
        (self.first() > 0).then(|| self.name().to_owned())
    }

    pub fn are_several(&self) -> bool {
        self.members.len() > 1
    }

    /// Selects each provider of the cluster in turn.
    pub fn each(&self) -> impl Iterator<Item = Self> + '_ {
        (0..self.members.len()).map(|index| self.select(index))
    }

    /// Selects the provider with this name.
    pub fn named(&self, name: &str) -> Result<Self, EngineError> {
        let index = self.members.iter().position(|member| member.name == name);
        let index = index.ok_or_else(|| EngineError::ProviderNotOpen { provider: name.to_owned() })?;
        Ok(self.select(index))
    }

    /// Selects a provider by its recorded name; `None` is the cluster's first one.
    pub(crate) fn recorded(&self, name: Option<&str>) -> Result<Self, EngineError> {
        name.map_or_else(|| Ok(self.select(0)), |name| self.named(name))
    }

    /// Selects the provider that has this machine.
    pub fn of(&self, machine: &MachineId) -> Self {
        self.select(self.locate(machine).index)
    }

    /// The snapshots of the provider that has this machine, and its own id of the machine.
    pub fn snapshots_of(&self, machine: &MachineId) -> Option<(&dyn Snapshots, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.snapshots()?, at.id))
    }

    /// The same for its disks.
    pub(crate) fn disks_of(&self, machine: &MachineId) -> Option<(&dyn Disks, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.disks()?, at.id))
    }

    /// What the selected provider has besides machines, if it is a cloud.
    pub(crate) fn cloud_resources(&self) -> Option<&dyn CloudResources> {
        self.members[self.first()].provider.cloud_resources()
    }

    /// The same for the provider that has this machine, with its own id of the machine.
    pub(crate) fn cloud_of(&self, machine: &MachineId) -> Option<(&dyn CloudResources, MachineId)> {
        let at = self.locate(machine);
        Some((at.provider.cloud_resources()?, at.id))
    }

    fn select(&self, index: usize) -> Self {
        Self { selected: Some(index), ..self.clone() }
    }

    fn first(&self) -> usize {
        self.selected.unwrap_or(0)
    }

    fn selection(&self) -> std::ops::Range<usize> {
        self.selected.map_or(0..self.members.len(), |index| index..index + 1)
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

    /// Gives a machine of this provider its id in the cluster, and remembers its addresses.
    fn found(&self, index: usize, machine: Machine) -> Machine {
        let machine = Machine { id: self.id_in_cluster(index, machine.id), ..machine };
        if self.are_several() {
            let mut addresses = self.addresses.lock();
            addresses.extend(machine.addresses.iter().map(|address| (*address, index)));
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
