//! The optional interfaces of a provider. It can do something exactly if it hands out the interface for it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use async_trait::async_trait;
use muster_types::{ClientToken, MachineId, NodeName, Timestamp};

use crate::{
    Account, CloudResources, Disks, ExistingHosts, ImageBuilder, MachineBatch, NetworkBoot, ProviderError, Publication,
    Size, Snapshots, Tags,
};

/// The optional interfaces that a provider implements. The default has none.
#[derive(Clone, Default)]
pub struct Capabilities<'a> {
    pub power_off: Option<&'a dyn PowerOff>,
    pub resize: Option<&'a dyn Resize>,
    /// Without it, machines get the current program when they boot.
    pub agent_update: Option<&'a dyn AgentUpdate>,
    pub supervised: Option<&'a dyn Supervised>,
    pub bulk_removal: Option<&'a dyn BulkRemoval>,
    pub progress: Option<&'a dyn Progress>,
    /// Without it, the list of machines must be polled.
    pub changes: Option<&'a dyn Changes>,
    pub interruptions: Option<&'a dyn Interruptions>,
    pub expiry: Option<&'a dyn MachineExpiry>,
    pub address_reservation: Option<&'a dyn AddressReservation>,
    pub port_forwarding: Option<&'a dyn PortForwarding>,
    pub disks: Option<&'a dyn Disks>,
    pub snapshots: Option<&'a dyn Snapshots>,
    /// Without it, images are used unchanged, and nodes install their packages themselves.
    pub image_builder: Option<Arc<dyn ImageBuilder>>,
    /// Without it, only a machine itself shows what its image lacks.
    pub image_limits: Option<&'a dyn ImageLimits>,
    pub existing_hosts: Option<&'a dyn ExistingHosts>,
    pub network_boot: Option<&'a dyn NetworkBoot>,
    pub account: Option<&'a dyn Account>,
    pub cloud_resources: Option<&'a dyn CloudResources>,
    /// Without it, a machine keeps its public address, or cannot get a fixed one.
    pub fixed_addresses: Option<&'a dyn FixedAddresses>,
    pub login_key: Option<&'a dyn LoginKey>,
    pub faults: Option<&'a dyn Faults>,
    pub throttle: Option<&'a dyn Throttle>,
}

/// Knows what a machine cannot do before that machine exists.
pub trait ImageLimits: Send + Sync {
    /// What to change if these machines are certain to run without systemd.
    fn lacks_systemd(&self, machines: &MachineBatch) -> Option<String>;

    /// Those of their packages that they are certain to lack, and cannot install.
    fn impossible_packages(&self, _machines: &MachineBatch) -> Vec<String> {
        Vec::new()
    }
}

#[async_trait]
pub trait PowerOff: Send + Sync {
    /// Stops the machine and keeps its data, so that `Provider::start` can start it again.
    async fn stop(&self, id: &MachineId) -> Result<(), ProviderError>;
}

#[async_trait]
pub trait Resize: Send + Sync {
    /// Changes a machine's resources, even while it is running, and adds these tags to its own. Only called for machines that are
    /// listed with their size.
    async fn resize(&self, id: &MachineId, size: &Size, tags: &Tags) -> Result<(), ProviderError>;
}

#[async_trait]
pub trait AgentUpdate: Send + Sync {
    /// Replaces the agent by this program and restarts it, while the machine keeps running.
    async fn update_agent(&self, id: &MachineId) -> Result<(), ProviderError>;
}

/// For machines that are children of one process, which gives them their program when they boot.
pub trait Supervised: Send + Sync {
    /// Whether that process cannot give them this program. It is replaced once all its machines have stopped.
    fn needs_new_supervisor(&self) -> bool;
}

/// For machines that share processors: those that remain during a removal would be busy with the failures of the others.
#[async_trait]
pub trait BulkRemoval: Send + Sync {
    /// Powers these machines off at once, before they are destroyed. Only saves time, so it reports no errors.
    async fn prepare_destroy(&self, ids: &[MachineId]);
}

/// What the user should know while calls are under way, or after they have succeeded.
pub trait Progress: Send + Sync {
    /// What `Provider::create` is waiting for.
    fn creating(&self, _token: &ClientToken) -> Option<String> {
        None
    }

    /// What `Provider::wait_running` is waiting for.
    fn booting(&self, _id: &MachineId) -> Option<String> {
        None
    }

    /// Returns each warning once, such as one about a resource that was kept.
    fn take_warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

#[async_trait]
pub trait Changes: Send + Sync {
    /// Waits until the state of a machine has changed since `seen`, and returns the value for the next call; with 0, returns the
    /// first value immediately. `None` if nothing runs that could report a change.
    async fn changed(&self, seen: u64) -> Result<Option<u64>, ProviderError>;
}

#[async_trait]
pub trait Interruptions: Send + Sync {
    /// Running machines that the provider has announced to take back, such as spot instances.
    async fn interrupted(&self) -> Result<Vec<MachineId>, ProviderError>;
}

#[async_trait]
pub trait MachineExpiry: Send + Sync {
    /// Makes existing and future machines end by themselves after this time. Called in each run.
    async fn expire_at(&self, time: Option<Timestamp>) -> Result<(), ProviderError>;
}

/// For providers that choose addresses themselves.
pub trait AddressReservation: Send + Sync {
    /// New machines do not get these addresses.
    fn reserve_addresses(&self, addresses: &BTreeSet<Ipv4Addr>);
}

#[async_trait]
pub trait PortForwarding: Send + Sync {
    /// Forwards exactly these ports of this host to the scope's machines. If one of them is in use, the error names it and nothing
    /// changes. Forwarding may end with the last running machine, so it must be requested again after starting machines. Called in
    /// each run, so outbound access is restored here, too.
    async fn publish(&self, ports: &[Publication]) -> Result<(), ProviderError>;

    /// The ports of this host that are forwarded now. Changes nothing.
    async fn published(&self) -> Result<Vec<u16>, ProviderError>;
}

/// A public address that belongs to a node, and outlasts its machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FixedAddress {
    pub id: String,
    pub node: NodeName,
    pub address: IpAddr,
    pub machine: Option<MachineId>,
}

/// Both changes can be repeated, and return when the machine is listed with its new address.
#[async_trait]
pub trait FixedAddresses: Send + Sync {
    /// Makes no request for a scope that never had one.
    async fn fixed_addresses(&self) -> Result<Vec<FixedAddress>, ProviderError>;

    /// Allocates the node's address if it has none. Leaves a fixed address alone that the user has attached.
    async fn attach_address(&self, node: &NodeName, machine: &MachineId) -> Result<(), ProviderError>;

    async fn release_address(&self, address: &FixedAddress) -> Result<(), ProviderError>;
}

/// For providers that log in to their machines with a key in the state.
#[async_trait]
pub trait LoginKey: Send + Sync {
    /// Creates a key, once for each `rotation`, and still offers the former ones. Returns a script for root that makes a
    /// machine accept only the new one. With `ends_sessions`, its first run may close the caller's own connection.
    async fn replace_key(&self, rotation: &str, ends_sessions: bool) -> Result<String, ProviderError>;

    /// The line of `authorized_keys` for the current key, if there is one.
    fn public_line(&self) -> Result<Option<String>, ProviderError>;

    /// When all machines have run that script.
    fn forget_former_keys(&self) -> Result<(), ProviderError>;
}

/// Fault injection, for tests of clusters.
#[async_trait]
pub trait Faults: Send + Sync {
    /// Freezes all processes of the machine, so that it appears to hang.
    async fn pause(&self, id: &MachineId) -> Result<(), ProviderError>;

    async fn resume(&self, id: &MachineId) -> Result<(), ProviderError>;

    /// Ends the machine like a power failure.
    async fn kill(&self, id: &MachineId) -> Result<(), ProviderError>;

    /// Disconnects the machine from the network.
    async fn cut_off(&self, id: &MachineId) -> Result<(), ProviderError>;

    /// Undoes `cut_off`.
    async fn heal(&self, id: &MachineId) -> Result<(), ProviderError>;
}

/// A further fault: a machine that is alive, but slow.
#[async_trait]
pub trait Throttle: Send + Sync {
    /// Leaves the machine almost no CPU time.
    async fn throttle(&self, id: &MachineId) -> Result<(), ProviderError>;

    async fn unthrottle(&self, id: &MachineId) -> Result<(), ProviderError>;
}
