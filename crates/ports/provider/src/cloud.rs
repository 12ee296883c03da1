//! What a cluster has in a cloud besides its machines: an optional interface of providers.
//!
//! The provider reports what exists and what its settings ask for. It changes an existing resource only when a plan says so.

use std::collections::BTreeSet;

use async_trait::async_trait;
use muster_doc::Tree;
use muster_types::MachineId;

use crate::{Machine, MachineBatch, ProviderError, Resource, Tags};

/// Allows incoming traffic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FirewallRule {
    /// A network; `None`: the machines of the same security group.
    pub from: Option<String>,
    /// `None`: all traffic.
    pub port: Option<u16>,
    /// Whether the port is one of UDP instead of TCP.
    pub is_udp: bool,
}

impl FirewallRule {
    pub fn all_traffic(from: Option<String>) -> Self {
        Self { from, port: None, is_udp: false }
    }

    pub fn tcp(from: &str, port: u16) -> Self {
        Self { from: Some(from.to_owned()), port: Some(port), is_udp: false }
    }

    /// What a hub of the VPN needs from all IPv4 addresses: UDP for tunnels, and TCP for invited machines that fetch the program.
    pub fn of_hub(port: u16) -> [Self; 2] {
        [true, false].map(|is_udp| Self { is_udp, ..Self::tcp("0.0.0.0/0", port) })
    }

    /// `tcp` or `udp`.
    pub fn protocol(&self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }
}

/// A security group of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityGroup {
    /// Its purpose, such as `nodes`.
    pub name: String,
    /// `None`: it is created, with its rules, together with the first machine that needs it.
    pub id: Option<String>,
    /// Rules that others have added are included only if they are wanted, so that they are never removed.
    pub present: BTreeSet<FirewallRule>,
    pub wanted: BTreeSet<FirewallRule>,
}

/// Where machines are created, as far as the cloud says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudLocation {
    pub account: Option<String>,
    pub region: Option<String>,
}

/// What the machines of a batch get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineChoice {
    pub machine_type: String,
    pub network: String,
    pub has_public_address: bool,
    /// Those that the user has named.
    pub security_groups: Vec<String>,
}

/// How an existing machine differs from settings whose change does not replace it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineDifference {
    /// What `CloudResources::update` would do, as in `set the tag team=7`.
    pub changes: Vec<String>,
    pub opens_access: bool,
    /// What it cannot do.
    pub warning: Option<String>,
}

/// Something that was created for a machine that no longer exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Abandoned {
    pub resource: Resource,
    pub purpose: AbandonedPurpose,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AbandonedPurpose {
    Address,
    BootDisk,
    DataDisk,
}

/// The settings of a machine in a rollout.
#[derive(Clone, Copy)]
pub struct EditedSettings<'a> {
    /// Includes the settings of the cluster.
    pub former: Option<&'a Tree>,
    pub new: Option<&'a Tree>,
    /// Until then, the machine needs the ports of both.
    pub is_reverted: bool,
}

#[async_trait]
pub trait CloudResources: Send + Sync {
    async fn location(&self) -> Result<CloudLocation, ProviderError>;

    async fn choice_for(&self, batch: &MachineBatch) -> Result<MachineChoice, ProviderError>;

    /// The image that the settings name instead of the group's `image`.
    fn image_in(&self, _settings: Option<&Tree>) -> Option<String> {
        None
    }

    fn has_jump_host(&self) -> bool;

    /// What would cost more than expected, or fail later. The batches are those of `security_groups`. What cannot be checked is left
    /// out: the preflight check reports wrong settings.
    async fn warnings(&self, _all: &[MachineBatch], _new: &[MachineBatch], _expires: bool) -> Vec<String> {
        Vec::new()
    }

    /// Compares a listed machine with the settings of its group. Makes no request.
    fn difference(&self, machine: &Machine, settings: Option<&Tree>) -> Result<MachineDifference, ProviderError>;

    /// Makes the changes of `difference`. Idempotent.
    async fn update(&self, machine: &MachineId, settings: Option<&Tree>) -> Result<(), ProviderError>;

    /// Sets the open ports of a machine whose settings are edited. Does nothing if the edit leaves them as they are.
    async fn open_ports_of(&self, machine: &MachineId, edit: EditedSettings<'_>) -> Result<(), ProviderError>;

    /// From now on, the group of all machines is to have the rules `FirewallRule::of_hub` for this port.
    fn set_hub_port(&self, _port: Option<u16>) {}

    /// The groups that exist, and those that the `new` machines need. `all` are the machines that the cluster is to have.
    /// From now on, `create` does not change the rules of the groups that exist.
    async fn security_groups(
        &self,
        all: &[MachineBatch],
        new: &[MachineBatch],
    ) -> Result<Vec<SecurityGroup>, ProviderError>;

    /// Succeeds if the group has the rule already.
    async fn add_rule(&self, group: &str, rule: &FirewallRule) -> Result<(), ProviderError>;

    /// Succeeds if the group does not have the rule.
    async fn remove_rule(&self, group: &str, rule: &FirewallRule) -> Result<(), ProviderError>;

    /// Adds these tags to a machine, or replaces their values.
    async fn tag(&self, machine: &MachineId, tags: &Tags) -> Result<(), ProviderError>;

    /// Changes nothing.
    async fn abandoned(&self) -> Result<Vec<Abandoned>, ProviderError> {
        Ok(Vec::new())
    }

    /// Removes those of them that are still abandoned.
    async fn remove_abandoned(&self, _resources: &[Abandoned]) -> Result<(), ProviderError> {
        Ok(())
    }
}
