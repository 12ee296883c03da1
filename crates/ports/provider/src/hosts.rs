//! The additional interface of a provider whose machines exist before and after their time in a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use muster_doc::Tree;
use muster_types::{Generation, MachineId, NodeName, Redacted};

use crate::{MachineBatch, ProviderError, Tags};

/// Added by `Provider::list` to a host that the file lists differently than at first. Its value is that of `listed_as`.
pub const LISTED_AS_TAG: &str = "muster.listed-as";

/// Added by `Provider::list` to a host that does not answer at all.
pub const UNREACHABLE_TAG: &str = "muster.unreachable";

/// Added by `Provider::list` to a host whose agent cannot be used, if a log-in has shown that it is still the node's.
pub const IDENTIFIED_TAG: &str = "muster.identified";

/// The address and port in the settings of a host.
pub fn listed_as(settings: &Tree) -> Option<String> {
    let text = |key| settings.get("host")?.get(key)?.as_str();
    Some(format!("{}{}", text("address")?, text("port").map(|port| format!(":{port}")).unwrap_or_default()))
}

/// Hosts that are not nodes yet are identified by their settings, as in `MachineRequest::settings`.
#[async_trait]
pub trait ExistingHosts: ClaimedHosts {
    /// From now on, `list` also logs in to hosts whose agent is reachable, and reports problems of the log-in.
    fn check_logins(&self);

    /// From now on, `destroy` succeeds for a host that is offline, and leaves its restoration to `restore_abandoned`.
    fn abandon_offline(&self);

    /// From now on, a host without the cluster's claim counts as reinstalled only if it has its node's address. Other machines
    /// share the state, and a name may lead to another host here than where it was claimed.
    fn distrust_names(&self);

    /// From now on, nothing waits for the host of this machine unless it answers at once.
    fn expect_absence(&self, machine: &MachineId);

    /// From now on, several hosts may have the same address, because a VPN connects their sites.
    fn allow_equal_addresses(&self) {}

    /// From now on, `destroy` leaves the files that the configuration of nodes has written.
    fn keep_files(&self);

    /// From now on, `destroy` also restores files that the hosts share, because no node will need them.
    fn restore_shared_files(&self);

    /// The node of each host of the file. Reads claims only if a recorded host is no longer listed, or its node is `doubted`.
    /// From now on, hosts are reached as they are listed here; only `update_logins` stores that.
    async fn recognise(&self, hosts: &[MachineBatch], doubted: &[NodeName]) -> Result<Vec<Recognised>, ProviderError>;

    /// The recognised nodes for which the file chooses another network than before.
    fn with_other_network(&self) -> Result<Vec<NodeName>, ProviderError>;

    /// Those of these hosts that accept only a password and will get a key, with the name of that key.
    async fn keys_to_install(&self, hosts: &[MachineBatch]) -> Vec<(String, String)>;

    /// Stores the account, key and jump host of those of these hosts that the cluster has already.
    fn update_logins(&self, hosts: &[MachineBatch]) -> Result<(), ProviderError>;

    /// Starts to log in to those of these hosts that are new to the cluster, and returns at once.
    fn log_in_early(&self, hosts: &[MachineBatch]);

    /// The name of a host that needs a password which is not known, among these hosts, those of these nodes, and those that the
    /// cluster holds without a node.
    async fn lacking_password(&self, kind: PasswordKind, hosts: &[MachineBatch], nodes: &[NodeName]) -> Option<String>;

    /// Sets the password for all hosts. It is kept in memory only.
    fn set_password(&self, kind: PasswordKind, password: Redacted<String>);

    /// Why some of these hosts cannot become nodes. Changes nothing.
    async fn problems(&self, hosts: &[MachineBatch]) -> Vec<ProviderError>;

    /// The account that logs in to a host; `None` if it cannot. Needs no password for `sudo`.
    async fn login_account(&self, host: &Tree) -> Option<LoginAccount>;

    /// The public key that a host accepts for a new log-in, as a line of `authorized_keys`; `None` if it is not certain.
    async fn accepted_key(&self, host: &Tree) -> Option<String>;

    /// That key, or else the first one that a log-in offers.
    async fn login_key(&self, host: &Tree) -> Option<String>;

    /// All keys that a log-in may offer; `None` if it fails.
    async fn offered_keys(&self, host: &Tree) -> Option<Vec<String>>;

    /// Runs a shell script as root, and returns its output.
    async fn run(&self, host: &Tree, script: &str) -> Result<String, ProviderError>;

    /// Lets this program answer a `muster_api::host_preview::HostRequest` on the host, as root and without an agent. Request and
    /// reply are JSON. Changes nothing. `limit` is for the answer; the transfer of the program has its own.
    async fn ask_program(&self, host: &Tree, request: Vec<u8>, limit: Duration) -> Result<Vec<u8>, ProviderError>;

    /// Whether the file lets Muster add rules to the host's firewall.
    fn opens_firewall(&self, host: &Tree) -> bool;

    /// Changes nothing.
    async fn firewall(&self, host: &Tree) -> Result<HostFirewall, ProviderError>;

    /// Adds those that it lacks: now if it has a node, and again when it gets one. They are removed when it leaves.
    async fn add_firewall_rules(&self, host: &Tree, rules: &BTreeSet<HostRule>) -> Result<(), ProviderError>;

    /// Removes those of them that `add_firewall_rules` has added.
    async fn remove_firewall_rules(&self, host: &Tree, rules: &BTreeSet<HostRule>) -> Result<(), ProviderError>;

    /// Reserves and prepares exactly these hosts as spares. Returns the errors of single hosts.
    async fn keep_spares(&self, spares: &[MachineBatch]) -> Vec<ProviderError>;

    /// Whether the host is a prepared spare that can become a node now.
    async fn is_spare(&self, host: &MachineBatch) -> bool;

    /// Restores hosts that were offline when their nodes were removed. Returns the errors of single hosts.
    async fn restore_abandoned(&self) -> Vec<ProviderError>;

    /// What remains on the hosts that were restored since the last call.
    fn take_remains(&self) -> Vec<Remains>;

    /// The node that is recorded for a host. Needs no log-in.
    fn node_on(&self, host: &MachineBatch) -> Result<Option<NodeName>, ProviderError>;

    /// The recorded hosts with their nodes; `None` for spares, and for hosts that have yet to be restored.
    fn recorded(&self) -> Result<Vec<(String, Option<NodeName>)>, ProviderError>;

    /// How `ssh` logs in to each recorded host.
    fn recorded_logins(&self) -> Result<Vec<HostLogin>, ProviderError>;

    /// After the state has moved to this machine: logs in to the host of each node, and stores how its agent is reached from here.
    /// Returns the nodes for which that fails, each with the reason.
    async fn renew_routes(&self) -> Result<Vec<(NodeName, String)>, ProviderError>;

    /// Forgets a host without a node, and leaves it as it is.
    fn give_up(&self, host: &str) -> Result<(), ProviderError>;

    /// The newest generation that the reachable hosts have obeyed, whether or not their agents run.
    async fn generation(&self) -> Generation;
}

/// Hosts that can be taken over without the keys of their cluster.
#[async_trait]
pub trait ClaimedHosts: Send + Sync {
    /// Reads a host's claim and these files of its agent. `None` if no cluster of this name has it. Changes nothing.
    async fn inspect(&self, host: &MachineBatch, files: &[&str]) -> Result<Option<HostClaim>, ProviderError>;

    /// Records a host according to its claim, and starts its agent. Does nothing if it is recorded like that.
    async fn reconnect(&self, host: &MachineBatch) -> Result<(), ProviderError>;

    /// Replaces the claim, so that the previous owner can no longer change the host, and restarts the agent with new files.
    async fn take_over(&self, host: &MachineBatch, handover: &Handover) -> Result<(), ProviderError>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordKind {
    /// For hosts that accept no key yet.
    Login,
    Sudo,
}

/// A host with the settings for `ssh` that a cluster file gives. The user's own settings supply the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostLogin {
    pub host: String,
    pub user: Option<String>,
    pub port: Option<u16>,
    pub key: Option<PathBuf>,
    pub jump: Option<String>,
    /// Replaces `~/.ssh/config`.
    pub config: Option<PathBuf>,
}

#[derive(Debug, Clone)]
pub struct LoginAccount {
    pub name: String,
    pub sudo_needs_password: bool,
}

/// Admits traffic from one address to one port of a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostRule {
    pub from: IpAddr,
    /// One of `PROTOCOLS`.
    pub protocol: &'static str,
    pub port: u16,
}

impl HostRule {
    pub const PROTOCOLS: [&str; 2] = ["tcp", "udp"];
    /// The `port` of a rule for all ports.
    pub const ALL_PORTS: u16 = 0;
}

#[derive(Debug, Clone)]
pub struct HostFirewall {
    /// The address that its node has, or would get.
    pub address: IpAddr,
    /// `firewalld` or `ufw`, if one of them is active.
    pub program: Option<String>,
    /// Whether the file lets the other nodes reach all its ports.
    pub opens_all_ports: bool,
    /// In force now and after a reboot, whoever has added them.
    pub present: BTreeSet<HostRule>,
    /// Ruled out by the administrator.
    pub denied: BTreeSet<HostRule>,
    /// Added for this cluster, also if the firewall is not active now.
    pub own: BTreeSet<HostRule>,
}

/// What a host of the file is to the cluster.
#[derive(Debug)]
pub enum Recognised {
    /// The host of this node, listed as at first.
    Node(NodeName),
    /// The same under another name or address.
    Renamed(NodeName),
    Spare,
    NoNode,
    /// Its claim cannot be read.
    Unknown(ProviderError),
}

/// What a host knows about its cluster.
#[derive(Debug, Clone)]
pub struct HostClaim {
    /// `None` for a spare.
    pub node: Option<NodeName>,
    /// The user and machine that made the claim.
    pub owner: String,
    pub tags: Tags,
    /// The first line of each requested file that exists, by its path in the agent's folder.
    pub files: BTreeMap<String, Redacted<String>>,
}

/// What a host gets from its new owner.
#[derive(Debug, Clone, Default)]
pub struct Handover {
    /// The id that others know the machine by.
    pub id: Option<MachineId>,
    pub tags: Tags,
    /// By their paths in the agent's folder.
    pub files: Vec<(&'static str, Redacted<String>)>,
}

/// What was added to a host during its time in a cluster, and is not removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remains {
    pub host: String,
    /// The node that it had until now.
    pub node: Option<NodeName>,
    pub packages: Vec<String>,
    pub users: Vec<String>,
    /// Files, mounts and everything else, each as a text for people.
    pub changes: Vec<String>,
}
