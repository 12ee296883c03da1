//! Implements the interface of providers with instances of EC2.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use muster_cloud::{Access, CloudMachine, Listing};
use muster_doc::Tree;
use muster_provider::{
    Account as _, AgentUpdate, Capabilities, Dialer, Finding, Interruptions, Machine, MachineBatch, MachineExpiry,
    MachineRequest, MachineState, PowerOff, Progress, Properties, Provider, ProviderError, Tags,
};
use muster_types::{MachineId, Timestamp};

use crate::Result;
use crate::api::{Answer, VISIBLE_WITHIN};
use crate::catalog::Catalog;
use crate::errors::ApiError;
use crate::expiry::Expiry;
use crate::firewall::Firewall;
use crate::launch::SPOT_NOTE;
use crate::notes::UNSEEN_MACHINE;
use crate::query::Query;
use crate::region::Region;
use crate::settings::{self, Settings};

/// Calls wait in one queue when EC2 throttles them, so this need not be as small as its limits.
const CONCURRENCY_MAX: usize = 32;
/// A removal is one call and a minute of waiting.
const REMOVALS_MAX: usize = 256;
/// If every ordered machine was listed, only the request of a command that has just lost its lease can add one.
const LATE_REQUEST: Duration = Duration::from_secs(2);
pub(crate) const NO_SHARED_FOLDERS: &str = "machines of EC2 cannot share folders";
pub(crate) const USE_NFS: &str = "export the folder by NFS from one node, and mount it on the others";

pub(crate) struct Ec2Provider {
    pub(crate) region: Arc<Region>,
    /// The cluster's settings, which are the defaults of its groups.
    pub(crate) block: Option<Tree>,
    pub(crate) program: PathBuf,
    pub(crate) listing: Arc<Listing>,
    pub(crate) access: Arc<dyn Access>,
    pub(crate) catalog: Catalog,
    pub(crate) firewall: Firewall,
    pub(crate) expiry: Expiry,
}

impl Ec2Provider {
    pub(crate) fn settings_of(&self, group: Option<&Tree>) -> Result<Settings> {
        settings::merged(self.block.as_ref(), group)
    }

    /// Sends an order for one instance, and waits while that is too new or is changing its state.
    async fn order(&self, action: &'static str, id: &MachineId) -> Answer<()> {
        let notes = &self.region.notes;
        let is_new = || notes.unseen(UNSEEN_MACHINE).iter().any(|name| notes.get(name).as_deref() == Some(id.as_str()));
        let is_known = || self.listing.known(id).is_some_and(|found| found.machine.state != MachineState::Removing);
        let is_early = |error: &ApiError| match error.code.as_str() {
            "InvalidInstanceID.NotFound" => is_known() || is_new(),
            code => code == "IncorrectInstanceState" && is_known(),
        };
        let result = self.region.api.call_while(&Query::new(action).with("InstanceId.1", id), is_early).await;
        self.listing.expect_change();
        result.map(drop).map_err(|failed| ApiError { error: failed.error.machine(id), ..failed })
    }
}

#[async_trait]
impl Provider for Ec2Provider {
    fn properties(&self) -> Properties {
        let are_all_seen = self.region.notes.unseen(UNSEEN_MACHINE).is_empty();
        Properties {
            removals_max: Some(REMOVALS_MAX),
            visible_within: if are_all_seen { LATE_REQUEST } else { VISIBLE_WITHIN },
            boots_remotely: true,
            ..Properties::new(CONCURRENCY_MAX)
        }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            power_off: Some(self),
            agent_update: Some(self),
            progress: Some(self),
            login_key: self.access.login_key(),
            fixed_addresses: Some(self),
            interruptions: Some(self),
            expiry: Some(self),
            cloud_resources: Some(self),
            account: Some(&*self.region),
            disks: Some(&*self.region),
            ..Capabilities::default()
        }
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>> {
        self.access.list(tags).await
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>> {
        muster_cloud::report(Box::pin(self.diagnose(wanted)).await?)
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine> {
        if !request.shared_folders.is_empty() || !request.host_folders.is_empty() {
            return Err(ProviderError::permanent("create", NO_SHARED_FOLDERS).hint(USE_NFS));
        }
        let exists = |found: &CloudMachine| {
            found.machine.token == request.token && found.machine.state != MachineState::Removing
        };
        if let Some(found) = self.listing.find(exists) {
            return Ok(found.machine);
        }
        let created = Box::pin(self.launch(request)).await?;
        self.listing.created(created.clone());
        Ok(created.machine)
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine> {
        self.access.wait_running(id).await
    }

    async fn destroy(&self, id: &MachineId) -> Result<()> {
        self.region.delete_disks_with(id).await?;
        match self.order("TerminateInstances", id).await {
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
            Ok(()) => drop(self.listing.until(id, |found| found.is_none()).await?),
        }
        self.listing.removed(id);
        Ok(())
    }

    /// Returns when the list no longer shows it as stopped. If it has stopped again at once, the list gives the reason.
    async fn start(&self, id: &MachineId) -> Result<()> {
        self.order("StartInstances", id).await?;
        let started =
            self.listing.until(id, |found| found.is_none_or(|found| found.machine.state != MachineState::Stopped));
        tokio::time::timeout(Duration::from_mins(1), started).await.unwrap_or(Ok(None)).map(drop)
    }

    async fn reboot(&self, id: &MachineId) -> Result<()> {
        self.access.reboot(id, Box::pin(async { Ok(self.order("RebootInstances", id).await?) })).await
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::clone(&self.access).dialer()
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>> {
        let query = Query::new("GetConsoleOutput").with("InstanceId", id);
        // Only Nitro instances have current output.
        let answer = match self.region.api.call(&query.clone().with("Latest", true)).await {
            Err(error) if error.is_unknown_action() => self.region.api.call(&query).await,
            answer => answer,
        };
        let encoded =
            answer.map_err(|failed| failed.error.machine(id))?.text("output").replace(char::is_whitespace, "");
        let bytes = base64::engine::general_purpose::STANDARD.decode(&encoded).unwrap_or_else(|_| encoded.into_bytes());
        let mut all: Vec<String> = String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect();
        Ok(all.split_off(all.len().saturating_sub(lines)))
    }

    #[expect(clippy::disallowed_methods, reason = "the provider removes its own scope")]
    async fn release(&self) -> Result<()> {
        if self.listing.fresh().await?.iter().any(|found| found.machine.state != MachineState::Removing) {
            return Ok(());
        }
        // The security groups may be the last proof that these are the right credentials.
        self.region.confirm_credentials().await?;
        self.firewall.prepare_removal().await?;
        self.region.purge(self.region.scope.id()).await?;
        self.region.scope.forget()
    }
}

impl Progress for Ec2Provider {
    fn booting(&self, id: &MachineId) -> Option<String> {
        self.access.waiting_for(id)
    }
}

#[async_trait]
impl MachineExpiry for Ec2Provider {
    async fn expire_at(&self, time: Option<Timestamp>) -> Result<()> {
        self.expiry.set(&self.listing, time).await
    }
}

#[async_trait]
impl Interruptions for Ec2Provider {
    async fn interrupted(&self) -> Result<Vec<MachineId>> {
        if self.region.notes.get(SPOT_NOTE).is_none() {
            return Ok(Vec::new());
        }
        let requests =
            self.region.api.items(&self.region.own("DescribeSpotInstanceRequests"), "spotInstanceRequestSet").await?;
        let marked = requests.iter().filter(|request| request.text("status/code").starts_with("marked-for-"));
        Ok(marked.map(|request| MachineId::new(request.text("instanceId"))).collect())
    }
}

#[async_trait]
impl PowerOff for Ec2Provider {
    async fn stop(&self, id: &MachineId) -> Result<()> {
        self.order("StopInstances", id).await?;
        let is_off = |found: &CloudMachine| found.machine.state == MachineState::Stopped && !found.is_stopping;
        self.listing.until(id, |found| found.is_none_or(is_off)).await.map(drop)
    }
}

#[async_trait]
impl AgentUpdate for Ec2Provider {
    async fn update_agent(&self, id: &MachineId) -> Result<()> {
        self.access.update_agent(id).await
    }
}
