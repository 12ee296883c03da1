//! Asks all providers of a cluster at once, and combines their answers.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use muster_provider::{Dialer, ExistingHosts, Machine, NetworkBoot, ProviderError, Tags};
use muster_types::MachineId;

use super::dialer::ClusterDialer;
use super::{Providers, SelectedProvider};
use crate::providers::vpn::dialer::VpnDialer;

impl Providers {
    pub async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        let providers: Vec<SelectedProvider> = self.each().collect();
        let lists: Vec<_> = providers.iter().map(|provider| provider.list(tags)).collect();
        Ok(try_join_all(lists).await?.into_iter().flatten().collect())
    }

    /// Continues after an error, and returns the first one.
    pub async fn release(&self) -> Result<(), ProviderError> {
        let mut result = Ok(());
        for index in 0..self.members.len() {
            result = result.and(self.select(index).release().await);
        }
        result
    }

    pub fn dialer(&self) -> Arc<dyn Dialer> {
        self.through_vpn(if self.are_several() {
            Arc::new(ClusterDialer(self.clone()))
        } else {
            self.first().own_dialer()
        })
    }

    pub(super) fn through_vpn(&self, plain: Arc<dyn Dialer>) -> Arc<dyn Dialer> {
        match self.vpn() {
            Some(vpn) => Arc::new(VpnDialer::new(vpn.clone(), self.clone(), plain)),
            None => plain,
        }
    }

    /// A cluster has at most one provider of existing hosts.
    pub fn existing_hosts(&self) -> Option<&dyn ExistingHosts> {
        self.capabilities().find_map(|capabilities| capabilities.existing_hosts)
    }

    /// A cluster has at most one provider that boots machines from the network; returned with its name.
    pub fn network_boot(&self) -> Option<(&str, &dyn NetworkBoot)> {
        self.members
            .iter()
            .find_map(|member| Some((member.name.as_str(), member.provider.capabilities().network_boot?)))
    }

    pub(crate) fn reserve_addresses(&self, addresses: &BTreeSet<Ipv4Addr>) {
        for reservation in self.capabilities().filter_map(|capabilities| capabilities.address_reservation) {
            reservation.reserve_addresses(addresses);
        }
    }

    /// Running machines that their providers have announced to take back.
    pub async fn interrupted(&self) -> Result<Vec<MachineId>, ProviderError> {
        let mut all = Vec::new();
        for (index, member) in self.members.iter().enumerate() {
            let Some(interruptions) = member.provider.capabilities().interruptions else { continue };
            all.extend(interruptions.interrupted().await?.into_iter().map(|id| self.id_in_cluster(index, id)));
        }
        Ok(all)
    }

    /// As `Changes::changed`: returns when one of the providers reports a change, and `None` if they must be polled.
    pub async fn changed(&self, seen: u64) -> Result<Option<u64>, ProviderError> {
        if !self.are_several() {
            return self.change_of(0, seen).await;
        }
        let before = {
            let mut changes = self.changes.lock();
            if seen == 0 {
                changes.clear();
            }
            changes.resize(self.members.len(), 0);
            changes.clone()
        };
        let mut changes = FuturesUnordered::new();
        for (index, seen) in before.iter().copied().enumerate() {
            changes.push(async move { (index, self.change_of(index, seen).await.ok().flatten().unwrap_or_default()) });
        }
        while let Some((index, state)) = changes.next().await {
            if state != before[index] {
                self.changes.lock()[index] = state;
                return Ok(Some(seen + 1));
            }
        }
        Ok(None)
    }

    async fn change_of(&self, index: usize, seen: u64) -> Result<Option<u64>, ProviderError> {
        let Some(changes) = self.members[index].provider.capabilities().changes else { return Ok(None) };
        changes.changed(seen).await
    }
}
