//! The interface of providers, which create and manage machines. Providers know machines, not clusters.
//!
//! The contract in short: `list` is the truth. `create` with the client token of a listed machine returns that
//! machine and creates none. `destroy`, `start` and `stop` succeed if there is nothing to do. An error says whether a
//! retry can help. Every provider must pass the contract suite (`contract`).

mod account;
mod agent;
mod capabilities;
mod cloud;
#[cfg(feature = "contract")]
pub mod contract;
mod diagnosis;
mod disks;
mod error;
#[cfg(feature = "fake")]
pub mod fake;
mod helper;
mod hosts;
mod image_builder;
mod network_boot;
mod program;
mod settings;
mod snapshots;
mod types;

pub use account::{Account, Resource};
pub use agent::AgentStart;
pub use capabilities::{
    AddressReservation, AgentUpdate, BulkRemoval, Capabilities, Changes, Faults, FixedAddress, FixedAddresses,
    ImageLimits, Interruptions, LoginKey, MachineExpiry, PortForwarding, PowerOff, Progress, Resize, Supervised,
    Throttle,
};
pub use cloud::{
    Abandoned, AbandonedPurpose, CloudLocation, CloudResources, EditedSettings, FirewallRule, MachineChoice,
    MachineDifference, SecurityGroup,
};
pub use diagnosis::{Finding, Verdict};
pub use disks::{Disk, Disks};
pub use error::{ProviderError, Status};
pub use helper::{Helper, HelperError, find_helper, helper_command};
pub use hosts::{
    ClaimedHosts, ExistingHosts, Handover, HostClaim, HostFirewall, HostLogin, HostRule, IDENTIFIED_TAG, LISTED_AS_TAG,
    LoginAccount, PasswordKind, Recognised, Remains, UNREACHABLE_TAG, listed_as,
};
pub use image_builder::{
    BuildProgress, BuiltImage, ImageBuilder, ImageContent, ImageContext, ImageId, ImageRequest, SetupScript,
};
pub use muster_store::Documents;
pub use network_boot::{
    AgentStream, Agents, BootChange, BootChangeKind, BootPlan, BootServiceReport, BootServiceState, ListedMachine,
    ListedMachines, MACHINE_KEY, NetworkBoot, UNWRITTEN_TAG, WantedMachine,
};
pub use program::{PROGRAM_HINT, program_fault, program_for, require_static};
pub use settings::{Setting, SettingKeys, SettingKind};
pub use snapshots::{Snapshot, SnapshotAction, Snapshots};
pub use types::{
    Diagnosis, HostFolder, Machine, MachineBatch, MachineKind, MachineRequest, MachineState, PUBLIC_ADDRESS_TAG,
    PrivateNetwork, Properties, Publication, Repair, Size, Tags,
};

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use muster_doc::{Diagnostic, Tree};
use muster_types::{MachineId, Redacted};
use tokio::net::TcpStream;

/// A registered provider: its name, its settings, and how to open it.
#[async_trait]
pub trait Factory: Send + Sync {
    fn name(&self) -> &'static str;

    /// Checks the provider's settings in a cluster file and, in the same way, those of a group. Reports all errors at once.
    fn check(&self, block: Option<&Tree>) -> Vec<Diagnostic>;

    /// The keys of those settings. With the default, editors accept any.
    fn setting_keys(&self) -> SettingKeys {
        SettingKeys::default()
    }

    /// The secrets of the cluster file that this block names, such as a password: `open` is given their values.
    fn credentials(&self, _block: Option<&Tree>) -> Vec<String> {
        Vec::new()
    }

    /// How `ssh` logs in to an existing host with these settings, if this provider does so. `block` has those of the cluster.
    fn host_login(&self, _block: Option<&Tree>, _host: &Tree) -> Option<HostLogin> {
        None
    }

    /// The keys of the cluster's settings that say how to reach machines, not what they are: a change replaces none.
    fn access_keys(&self) -> &'static [&'static str] {
        &[]
    }

    /// The keys of the cluster's or a group's settings whose change replaces no machine: `CloudResources::update` applies it, or it
    /// concerns only new machines.
    fn updatable_keys(&self) -> &'static [&'static str] {
        &[]
    }

    /// The names of its images, if they are few and known in advance.
    fn images(&self) -> Option<Vec<String>> {
        None
    }

    /// Whether this file is an image for it, rather than for the default provider.
    fn recognises_image(&self, _file: &Path) -> bool {
        false
    }

    /// Whether every machine with the state and the credentials can manage its machines. If not, they depend on the processes,
    /// the files or the network of the machine that has created them.
    fn works_from_any_machine(&self) -> bool {
        false
    }

    fn machine_kind(&self) -> MachineKind {
        MachineKind::default()
    }

    /// `Some` if it boots the `hosts` of a group from the network.
    fn listed_machines(&self) -> Option<&dyn ListedMachines> {
        None
    }

    /// Whether this process may create machines here; called before anything is created.
    fn permitted(&self) -> Result<(), ProviderError> {
        Ok(())
    }

    /// Reports which features of machines work on this host. Changes nothing; `state` need not exist yet.
    fn diagnose(&self, _state: &Path, _images: &ImageContext) -> Result<Vec<Finding>, ProviderError> {
        Ok(Vec::new())
    }

    /// Finds what still runs although its folder, somewhere below `state`, was deleted manually.
    fn orphaned(&self, _state: &Path) -> Result<Vec<Scope>, ProviderError> {
        Ok(Vec::new())
    }

    async fn open(&self, context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError>;

    /// Its helper processes, which `helper_command` starts.
    fn helpers(&self) -> &'static [Helper] {
        &[]
    }

    /// Builds this provider's images; `None` if they come from elsewhere. Needs no cluster. `documents` is for builds
    /// that are under way.
    fn image_builder(
        &self,
        _context: ImageContext,
        _documents: Documents,
    ) -> Result<Option<Arc<dyn ImageBuilder>>, ProviderError> {
        Ok(None)
    }
}

/// A scope with its folders: the part of `OpenContext` that can be found again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    pub name: String,
    pub data_dir: PathBuf,
    pub runtime_dir: PathBuf,
}

/// Values of secrets, by their names in the cluster file. A provider keeps them in memory only: they never reach its data
/// folder, arguments of processes, tags or logs.
pub type Credentials = BTreeMap<String, Redacted<String>>;

/// The parameters for opening a provider.
#[derive(Debug, Clone)]
pub struct OpenContext {
    /// Identifies what the machines of one owner share, such as a network; also the name of the folder below.
    pub scope: String,
    /// The provider's lasting state for this scope, which backups contain.
    pub documents: Documents,
    /// The provider's folder for disks, logs and caches of this scope; created on demand with mode 0700.
    pub data_dir: PathBuf,
    /// A folder for sockets and other files that do not survive a reboot.
    pub runtime_dir: PathBuf,
    /// The provider's settings from the cluster file, already checked.
    pub settings: Option<Tree>,
    /// Those that `Factory::credentials` names, as far as they are known.
    pub credentials: Credentials,
    /// Where images are stored, for all scopes of this owner.
    pub images: ImageContext,
}

/// What every provider does. Everything else is an optional interface in its [`Capabilities`].
#[async_trait]
pub trait Provider: Send + Sync {
    fn properties(&self) -> Properties;

    fn capabilities(&self) -> Capabilities<'_>;

    /// Lists all machines with all of `tags`, in any state.
    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError>;

    /// Checks whether this many additional machines can run; called before the first one is created. The findings are shown to
    /// the user. An error says which resource is short, with numbers, and how to fix it.
    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError>;

    /// Requests a machine. Returns when the provider has accepted the request; the machine may still be starting.
    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError>;

    /// Returns when the machine is running and its address accepts connections, or when it has failed. Uses the provider's events
    /// if it has any, otherwise polls with backoff.
    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError>;

    /// Removes the machine and all its data. Returns when the provider no longer lists it.
    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError>;

    async fn start(&self, id: &MachineId) -> Result<(), ProviderError>;

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError>;

    /// Connects to services on the machines.
    fn dialer(&self) -> Arc<dyn Dialer>;

    /// The last `lines` lines of the machine's console, as far as they are stored.
    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError>;

    /// Releases shared resources (a network, a helper process) if no machine is left. Idempotent.
    async fn release(&self) -> Result<(), ProviderError>;
}

/// How far a new log-in has got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Login {
    /// It has all the rights that the provider needs.
    Complete,
    /// `sudo` asks for a password, which it also does if the account has no right. Only the agent can tell the two apart.
    SudoWantsPassword,
    /// The account logs in, but `sudo` refuses, for this reason.
    WithoutRoot(String),
}

/// Connects to addresses that may exist only inside the provider's network.
#[async_trait]
pub trait Dialer: Send + Sync {
    /// Looks up how an address is reached, if that needs a slow API. `connect` does the same if needed, so callers use this only
    /// to give it a longer time limit than the connection.
    async fn look_up(&self, _address: IpAddr) -> std::io::Result<()> {
        Ok(())
    }

    async fn connect(&self, address: SocketAddr) -> std::io::Result<TcpStream>;

    /// The same for one machine, whose address a machine at another site may have as well.
    async fn connect_to(&self, _machine: &MachineId, address: SocketAddr) -> std::io::Result<TcpStream> {
        self.connect(address).await
    }

    /// How much longer than a direct connection `connect` may take, if it has to start a program that forwards the connection.
    fn connect_overhead(&self, _address: IpAddr) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Sends one ICMP echo and returns when the response has arrived. The caller sets the time limit.
    async fn ping(&self, address: IpAddr) -> std::io::Result<()>;

    /// If the provider needs SSH to reach or repair the machine: logs in without using any open connection or any password.
    /// On an existing host, it also becomes root. An error of the kind `PermissionDenied` does not end by waiting.
    async fn log_in_anew(&self, _machine: &MachineId) -> std::io::Result<Login> {
        Ok(Login::Complete)
    }

    /// The account from which `log_in_anew` becomes root with `sudo`, if it does. Opens no connection.
    async fn sudo_account(&self, _machine: &MachineId) -> std::io::Result<Option<String>> {
        Ok(None)
    }

    /// How many connections can be opened at once without delaying each other, if opening one is expensive.
    async fn connects_max(&self) -> Option<usize> {
        None
    }
}

/// Begins the names of a provider's environment variables: `MY_CLOUD_` for `my-cloud`.
pub fn variable_prefix(provider: &str) -> String {
    format!("{}_", provider.to_uppercase().replace('-', "_"))
}
