//! The additional interfaces of a provider that boots the listed machines of a file from the network.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_doc::Tree;
use muster_types::{MachineId, NodeName, Redacted};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{ClaimedHosts, ImageContent, MachineBatch, ProviderError};

/// The key under which the settings of such a machine have its entry of `hosts`. Existing hosts have `host` instead.
pub const MACHINE_KEY: &str = "machine";

/// A machine is listed with this tag while nothing has been written to its disks.
pub const UNWRITTEN_TAG: &str = "muster.unwritten";

/// What the compiler needs to know about a listed machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedMachine {
    /// The settings whose change needs a new installation, as text.
    pub definition: String,
    /// Its system is on a disk, so that its node holds data.
    pub has_disk: bool,
    /// Replaces the image of its group.
    pub image: Option<String>,
    /// The group whose first node serves its boot files, with the place in the file.
    pub served_by: Option<Tree>,
    /// The ports that such a node listens on, each with `tcp` or `udp`.
    pub server_ports: Vec<(&'static str, u16)>,
}

/// Interprets the settings of listed machines. Pure.
pub trait ListedMachines: Send + Sync {
    /// `cluster`: the provider's block of the file. `settings`: those of the group, and of the machine under `MACHINE_KEY`.
    fn describe(&self, cluster: Option<&Tree>, settings: Option<&Tree>, image: Option<&str>) -> ListedMachine;

    /// The keys of a group's settings whose values are files, relative to the cluster file.
    fn file_keys(&self) -> &'static [&'static str];
}

/// A listed machine that the file asks for.
#[derive(Debug, Clone)]
pub struct WantedMachine {
    pub name: NodeName,
    pub group: String,
    /// The one of `NetworkBoot::equivalent_definitions` that its machine was made from.
    pub made_from: Option<String>,
    /// The plan gives its node a new machine.
    pub is_new: bool,
    /// The run may change it.
    pub is_selected: bool,
    /// `--allow-destroy` names its node.
    pub may_destroy: bool,
    pub image: Option<String>,
    pub content: ImageContent,
    pub settings: Option<Tree>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootChangeKind {
    /// A blank disk gets the system.
    Install,
    /// The same for the disk that a rule has chosen.
    InstallOn(String),
    /// The disk with this serial number is written whatever it holds; `None`: an installer may write any disk.
    Overwrite(Option<String>),
    /// A machine that runs something else is reset.
    Reset,
    /// The node boots the current image next time. The image has to be built first.
    Image,
    /// How the machine is booted or switched changes.
    Settings,
    /// An unfinished boot begins again, with the settings of the file.
    Restart,
    /// The network of a running node changes.
    Network,
    /// An installed system is repaired for another network card, by a boot from the network.
    Card,
    /// Another BMC switches a machine that is in use.
    Bmc,
    /// Another certificate of its BMC is accepted.
    Certificate,
    /// A new machine may be enrolled although only its MAC address identifies it.
    Unverified,
    /// A boot service is started, or gets what it lacks.
    Service,
}

/// An entry of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootChange {
    pub kind: BootChangeKind,
    pub node: Option<NodeName>,
    pub name: String,
    pub reason: String,
}

#[derive(Debug, Clone, Default)]
pub struct BootPlan {
    pub changes: Vec<BootChange>,
    pub warnings: Vec<String>,
}

/// A boot service that machines depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootServiceReport {
    /// The group whose first node runs it; `None`: it runs on this machine.
    pub group: Option<String>,
    pub machines: Vec<NodeName>,
    pub state: BootServiceState,
    /// The machines that may begin to write a disk now.
    pub open_orders: Vec<NodeName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootServiceState {
    Serving,
    /// `cause` continues a sentence about the service, as in `does not run`.
    Broken {
        cause: String,
        remedy: String,
    },
    Unknown(String),
}

#[async_trait]
pub trait NetworkBoot: Send + Sync {
    /// Called once, after the provider was opened.
    fn use_agents(&self, agents: Arc<dyn Agents>);

    /// Changes nothing. Fails if the machines cannot be booted as the file says.
    async fn plan(&self, wanted: &[WantedMachine]) -> Result<BootPlan, ProviderError>;

    /// Records the new settings and images of these changes, and permits the others once, for this process. Without that,
    /// no disk with data is written and no running machine is reset.
    async fn approve(&self, wanted: &[WantedMachine], changes: &[BootChange]) -> Result<(), ProviderError>;

    /// Carries out the approved changes of networks and cards, one node after the other, up to the first failure.
    async fn change_systems(&self, wanted: &[WantedMachine], changes: &[BootChange]) -> Result<(), ProviderError>;

    /// The node of each entry of the file: by its MAC address, or as the successor of an entry that has left.
    fn recognise(&self, hosts: &[MachineBatch]) -> Result<Vec<Option<NodeName>>, ProviderError>;

    /// The values of `ListedMachine::definition` from which a machine gets to these settings without a new installation.
    fn equivalent_definitions(&self, id: &MachineId, settings: Option<&Tree>, image: Option<&str>) -> Vec<String>;

    /// Gives access to the installed systems of these entries. They are shut down and booted from the network, and
    /// return to their disks by themselves.
    async fn rescue(&self, hosts: &[MachineBatch]) -> Result<Box<dyn ClaimedHosts + '_>, ProviderError>;

    /// Gives the boot services what the machines need, and ends those that are no longer needed. Returns the errors of single ones.
    async fn update_services(&self) -> Vec<ProviderError>;

    /// Asks the boot services that are needed now, each for at most `limit`. Starts none.
    async fn services(&self, limit: Duration) -> Result<Vec<BootServiceReport>, ProviderError>;

    /// Starts the boot service on this machine with its last configuration, if it is needed and does not run. Needs no lease.
    async fn resume_service(&self) -> Result<(), ProviderError>;

    /// What the machines that this process has removed have kept, in words.
    fn remains(&self) -> Vec<String>;

    /// Whether the machine may come back from a boot without its identity and its configuration.
    fn is_diskless(&self, id: &MachineId) -> bool;

    /// Replaces `MachineRequest::user_data` for the case that the machine has to be enrolled again.
    fn renew_user_data(&self, id: &MachineId, user_data: Redacted<String>) -> Result<(), ProviderError>;

    /// Makes a diskless machine boot its previous image from now on, until there is an image other than these two. Returns its id.
    async fn roll_back(&self, id: &MachineId) -> Result<String, ProviderError>;
}

pub trait AgentStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> AgentStream for T {}

/// The agents of the cluster's recorded nodes, reached as an operator.
#[async_trait]
pub trait Agents: Send + Sync {
    /// The node of a group with the lowest number among those that have joined. The name of a node stands for itself.
    async fn first_of(&self, group: &str) -> io::Result<Option<NodeName>>;

    /// A connection on which both sides have authenticated, for requests to the agent's routes.
    async fn connect(&self, node: &NodeName) -> io::Result<Box<dyn AgentStream>>;

    /// Runs a shell command as root, with a file of this machine as its input. Fails unless it succeeds.
    async fn run(&self, node: &NodeName, command: &str, input: &Path) -> io::Result<()>;
}
