//! Makes the direct changes that the guards have admitted. A lint keeps commands from making them in another way.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{KeptAction, OwnerLogin};
use muster_engine::compile::Compiled;
use muster_engine::missed::Missed;
use muster_engine::vpn::{Network, Vpn};
use muster_engine::{
    Adopted, AgentLinks, Engine, EngineError, ExpiryChange, LinkError, Providers, Recovered, VolumeError, VolumeNode,
};
use muster_pki::Secrets;
use muster_provider::{
    Account, ClaimedHosts, ExistingHosts, Handover, MachineBatch, NetworkBoot, ProviderError, SnapshotAction, Snapshots,
};
use muster_store::{ClusterRecord, NodeRecord, StoreError};
use muster_types::{ClusterName, KeptItem, MachineId, NodeName};
use muster_volume::{Report, Step};

use super::DirectGoal::{self, Adjust, Admit, Adopt, Revert, Revoke, Sweep};
use super::Permit;

#[expect(clippy::disallowed_methods, reason = "only the guards make a permit")]
impl Permit {
    pub async fn prolong(
        &self,
        engine: &Engine,
        cluster: &ClusterName,
        how: ExpiryChange,
    ) -> Result<Option<ClusterRecord>, EngineError> {
        self.require(&[Adjust]);
        engine.prolong(cluster, how).await
    }

    pub async fn change_kept(
        &self,
        engine: &Engine,
        cluster: &ClusterName,
        action: KeptAction,
        items: &[KeptItem],
    ) -> Result<Vec<KeptItem>, EngineError> {
        self.require(&[Adjust]);
        Box::pin(engine.change_kept(cluster, action, items)).await
    }

    pub async fn prepare_volume(
        &self,
        node: &VolumeNode<'_>,
        volume: &str,
        paths: &[String],
    ) -> Result<Report, VolumeError> {
        self.require(&[Adjust]);
        node.prepare(volume, paths).await
    }

    pub async fn change_volume(
        &self,
        node: &VolumeNode<'_>,
        report: &Report,
        volume: &str,
        steps: &[Step],
    ) -> Result<(), VolumeError> {
        self.require(&[Adjust]);
        node.carry_out(report, volume, steps).await
    }

    /// Runs a script that mounts or unmounts a volume on one of its clients.
    pub async fn change_mount(&self, client: &VolumeNode<'_>, action: &str, script: &str) -> Result<(), VolumeError> {
        self.require(&[Adjust]);
        client.query(action, script).await.map(drop)
    }

    pub async fn snapshot(
        &self,
        provider: &dyn Snapshots,
        machine: &MachineId,
        action: SnapshotAction,
        name: &str,
    ) -> Result<(), ProviderError> {
        self.require(&[if action == SnapshotAction::Restore { Revert } else { Adjust }]);
        provider.snapshot(machine, action, name).await
    }

    pub async fn roll_back(&self, boot: &dyn NetworkBoot, machine: &MachineId) -> Result<String, ProviderError> {
        self.require(&[Revert]);
        boot.roll_back(machine).await
    }

    pub fn update_vpn<R>(&self, vpn: &Vpn, change: impl FnMut(&mut Network) -> R) -> Result<Option<R>, StoreError> {
        self.require(&[Admit, Revoke]);
        vpn.update(change)
    }

    pub async fn send_vpn(&self, vpn: &Vpn, links: &dyn AgentLinks, hub: &NodeName) -> Result<(), LinkError> {
        self.require(&[Admit, Revoke]);
        vpn.send(links, hub).await.map(drop)
    }

    pub async fn revoke(
        &self,
        engine: &Engine,
        record: &NodeRecord,
        missed: &Missed,
        login: OwnerLogin,
    ) -> Result<Vec<String>, EngineError> {
        self.require(&[Revoke]);
        engine.revoke(record, missed, login).await
    }

    pub async fn adopt(&self, engine: &Engine, cluster: &ClusterName) -> Result<Adopted, EngineError> {
        self.require(&[Adopt]);
        engine.adopt(cluster).await
    }

    pub async fn recover(
        &self,
        engine: &Engine,
        compiled: &mut Compiled,
        known: &Secrets,
        missing: &BTreeSet<String>,
        applied: &BTreeMap<NodeName, muster_cloudinit::Document>,
    ) -> Result<Recovered, EngineError> {
        self.require(&[Adopt]);
        engine.recover(compiled, known, missing, applied).await
    }

    pub async fn recall(&self, engine: &Engine, compiled: &Compiled) -> Result<(), EngineError> {
        self.require(&[Adopt]);
        engine.recall(compiled).await
    }

    pub async fn reconnect(&self, hosts: &dyn ClaimedHosts, host: &MachineBatch) -> Result<(), ProviderError> {
        self.require(&[Adopt]);
        hosts.reconnect(host).await
    }

    pub async fn take_over(
        &self,
        hosts: &dyn ClaimedHosts,
        host: &MachineBatch,
        handover: &Handover,
    ) -> Result<(), ProviderError> {
        self.require(&[Adopt]);
        hosts.take_over(host, handover).await
    }

    pub fn give_up(&self, hosts: &dyn ExistingHosts, host: &str) -> Result<(), ProviderError> {
        self.require(&[Sweep]);
        hosts.give_up(host)
    }

    pub async fn destroy_stray(&self, providers: &Providers, machine: &MachineId) -> Result<(), ProviderError> {
        self.require(&[Sweep]);
        providers.destroy_stray(machine).await
    }

    pub async fn release(&self, providers: &Providers) -> Result<(), ProviderError> {
        self.require(&[Sweep]);
        providers.release().await
    }

    pub async fn purge(&self, account: &dyn Account, scope: &str) -> Result<(), ProviderError> {
        self.require(&[Sweep]);
        account.purge(scope).await
    }

    /// Goals pass different guards, so the permit of one does not count for another.
    fn require(&self, goals: &[DirectGoal]) {
        assert!(goals.contains(&self.0), "a permit for {:?} was used for {goals:?}", self.0);
    }
}
