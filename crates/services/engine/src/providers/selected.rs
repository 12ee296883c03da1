//! Calls one provider of a cluster: translates ids of machines, and logs each call that may change something.

use std::sync::Arc;
use std::time::Instant;

use muster_provider::{
    Capabilities, Dialer, Finding, Machine, MachineBatch, MachineRequest, Properties, Provider, ProviderError,
    Publication, Size, Tags,
};
use muster_types::{ClientToken, MachineId};

use super::{Call, Providers};
use crate::providers::vpn::{INVITED, Vpn};

type Answer<T> = Result<T, ProviderError>;

/// One provider of a cluster. Its methods take and return the ids that machines have in the cluster.
#[derive(Clone)]
pub struct SelectedProvider {
    pub(crate) all: Providers,
    pub(super) index: usize,
}

impl SelectedProvider {
    pub fn name(&self) -> &str {
        &self.all.members[self.index].name
    }

    /// The name to record for something on this provider: `None` for the cluster's first one.
    pub(crate) fn name_beyond_first(&self) -> Option<String> {
        (self.index > 0).then(|| self.name().to_owned())
    }

    pub fn properties(&self) -> Properties {
        self.provider().properties()
    }

    /// These interfaces use the provider's own ids: see `own_id`.
    pub fn capabilities(&self) -> Capabilities<'_> {
        self.provider().capabilities()
    }

    pub fn has(&self, machine: &MachineId) -> bool {
        self.all.locate(machine).index == self.index
    }

    /// The provider's own id of one of its machines.
    pub fn own_id(&self, machine: &MachineId) -> MachineId {
        let at = self.all.locate(machine);
        assert_eq!(at.index, self.index, "{machine} is not a machine of {}", self.name());
        at.id
    }

    /// Also reaches addresses in the VPN.
    pub fn dialer(&self) -> Arc<dyn Dialer> {
        self.all.through_vpn(self.own_dialer())
    }

    pub(crate) fn own_dialer(&self) -> Arc<dyn Dialer> {
        self.provider().dialer()
    }

    pub async fn list(&self, tags: &Tags) -> Answer<Vec<Machine>> {
        let machines = self.provider().list(tags).await?;
        let unreadable = |source| ProviderError::permanent("list", "cannot read the cluster's VPN").source(source);
        self.all.vpn().map(Vpn::read).transpose().map_err(unreadable)?;
        Ok(machines.into_iter().map(|machine| self.all.found(self.index, machine, false)).collect())
    }

    pub(crate) async fn preflight(&self, wanted: &[MachineBatch]) -> Answer<Vec<Finding>> {
        self.provider().preflight(wanted).await
    }

    pub(crate) async fn create(&self, request: &MachineRequest) -> Answer<Machine> {
        let order = format!("create {} ({}){}", request.name, request.token, self.on());
        let create = async { Ok(self.all.found(self.index, self.provider().create(request).await?, true)) };
        self.logged(&order, None, create).await
    }

    pub(crate) fn creating(&self, token: &ClientToken) -> Option<String> {
        self.capabilities().progress?.creating(token)
    }

    pub(crate) async fn wait_running(&self, id: &MachineId) -> Answer<Machine> {
        let result = self.provider().wait_running(&self.own_id(id)).await;
        self.log_warnings().await;
        let machine = result.map_err(|error| named(error, id))?;
        Ok(self.all.found(self.index, machine, true))
    }

    pub(crate) fn booting(&self, id: &MachineId) -> Option<String> {
        self.capabilities().progress?.booting(&self.own_id(id))
    }

    pub(crate) async fn prepare_destroy(&self, ids: &[MachineId]) {
        if let Some(removal) = self.capabilities().bulk_removal.filter(|_| !ids.is_empty()) {
            let own: Vec<MachineId> = ids.iter().map(|id| self.own_id(id)).collect();
            removal.prepare_destroy(&own).await;
        }
    }

    pub(crate) async fn destroy(&self, id: &MachineId) -> Answer<()> {
        self.logged("destroy", Some(id), self.provider().destroy(&self.own_id(id))).await
    }

    pub(crate) async fn start(&self, id: &MachineId) -> Answer<()> {
        self.logged("start", Some(id), self.provider().start(&self.own_id(id))).await
    }

    pub(crate) async fn stop(&self, id: &MachineId) -> Answer<()> {
        let refused = || {
            ProviderError::permanent("stop", format!("the provider `{}` does not shut down hosts", self.name()))
                .hint("it could not be started again from here; use `muster node drain` to move its work away")
                .machine(id)
        };
        let stop = async { self.capabilities().power_off.ok_or_else(refused)?.stop(&self.own_id(id)).await };
        self.logged("stop", Some(id), stop).await
    }

    pub(crate) async fn reboot(&self, id: &MachineId) -> Answer<()> {
        self.logged("reboot", Some(id), self.provider().reboot(&self.own_id(id))).await
    }

    pub(crate) async fn update_agent(&self, id: &MachineId) -> Answer<()> {
        let update = self.capabilities().agent_update.ok_or_else(|| unsupported("update the agent", id))?;
        self.logged("update the agent", Some(id), update.update_agent(&self.own_id(id))).await
    }

    pub(crate) async fn resize(&self, id: &MachineId, size: &Size, tags: &Tags) -> Answer<()> {
        let resize = self.capabilities().resize.ok_or_else(|| unsupported("change the size", id))?;
        self.logged("resize", Some(id), resize.resize(&self.own_id(id), size, tags)).await
    }

    pub(crate) async fn publish(&self, ports: &[Publication]) -> Answer<()> {
        match self.capabilities().port_forwarding {
            Some(forwarding) => forwarding.publish(ports).await?,
            None if ports.is_empty() => {}
            None => {
                let error = ProviderError::permanent("publish ports", "its machines do not run on this host");
                return Err(error.hint("use `muster forward` instead"));
            }
        }
        self.log_warnings().await;
        Ok(())
    }

    pub async fn console(&self, id: &MachineId, lines: usize) -> Answer<Vec<String>> {
        self.provider().console(&self.own_id(id), lines).await.map_err(|error| named(error, id))
    }

    pub(crate) async fn release(&self) -> Answer<()> {
        self.logged(&format!("release{}", self.on()), None, self.provider().release()).await
    }

    fn provider(&self) -> &dyn Provider {
        self.all.members[self.index].provider.as_ref()
    }

    /// For calls that name no machine: which provider gets them, if that is not the cluster's first one.
    fn on(&self) -> String {
        self.name_beyond_first().map(|name| format!(" on {name}")).unwrap_or_default()
    }

    async fn logged<T>(
        &self,
        order: &str,
        machine: Option<&MachineId>,
        call: impl Future<Output = Answer<T>> + Send,
    ) -> Answer<T> {
        let begun = Instant::now();
        let result = call.await.map_err(|error| match machine {
            Some(id) => named(error, id),
            None => error,
        });
        if let Some(log) = &self.all.log {
            log.called(Call { order, machine, error: result.as_ref().err(), took: begun.elapsed() }).await;
        }
        self.log_warnings().await;
        result
    }

    async fn log_warnings(&self) {
        let Some(log) = &self.all.log else { return };
        let sources = self.all.capabilities().filter_map(|capabilities| capabilities.progress);
        let warnings: Vec<String> = sources.flat_map(muster_provider::Progress::take_warnings).collect();
        for warning in warnings {
            log.warned(warning).await;
        }
    }
}

/// Replaces the provider's own id of the machine by its id in the cluster.
fn named(error: ProviderError, id: &MachineId) -> ProviderError {
    ProviderError { machine: error.machine.as_ref().map(|_| id.clone()), ..error }
}

fn unsupported(operation: &'static str, id: &MachineId) -> ProviderError {
    ProviderError::permanent(operation, "this provider does not support it").machine(id)
}

impl SelectedProvider {
    /// Whether its machines and their networks outlive the cluster.
    pub fn keeps_machines(&self) -> bool {
        let capabilities = self.capabilities();
        capabilities.existing_hosts.is_some() || capabilities.network_boot.is_some() || self.name() == INVITED
    }
}
