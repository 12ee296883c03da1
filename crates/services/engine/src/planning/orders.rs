//! Defines the orders that carry out the entries of resources. They are values, so a run has nothing that its plan lacks.

use std::collections::{BTreeMap, BTreeSet};

use muster_doc::Tree;
use muster_provider::{
    Abandoned, BootChange, FirewallRule, FixedAddress, HostRule, ProviderError, Tags, WantedMachine,
};
use muster_types::{MachineId, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{EngineError, SelectedProvider};

/// The calls that carry out the entries of one kind.
pub(crate) enum Orders {
    Cloud(Vec<CloudOrder>),
    HostFirewalls(Vec<FirewallOrder>),
    Vpn(VpnOrders),
    Boot(BootOrders),
    SharedFiles(SharedOrders),
    Repositories(Preparations),
    Backups(BackupOrders),
    Restores(Restores),
}

impl Orders {
    /// Hands over the orders that remove firewall rules.
    pub(super) fn move_closings(&mut self, closings: &mut Closings) {
        match self {
            Self::Cloud(orders) => {
                for CloudOrder { provider, call } in orders.extract_if(.., |order| order.closes_access()) {
                    if let CloudCall::RemoveRule { group, rule } = call {
                        closings.of_clouds.push((provider, group, rule));
                    }
                }
            }
            Self::HostFirewalls(orders) => {
                let removals = orders.extract_if(.., |order| order.removes);
                closings.of_hosts.extend(removals.map(|order| (order.host, order.rules)));
            }
            Self::Vpn(_)
            | Self::Boot(_)
            | Self::SharedFiles(_)
            | Self::Repositories(_)
            | Self::Backups(_)
            | Self::Restores(_) => {}
        }
    }
}

/// Planned removals of firewall rules. If they are dropped, the next plan has them again.
#[derive(Default)]
pub struct Closings {
    pub(crate) of_hosts: Vec<(Tree, BTreeSet<HostRule>)>,
    /// Each with its provider and its security group.
    pub(crate) of_clouds: Vec<(String, String, FirewallRule)>,
}

pub(crate) struct CloudOrder {
    pub(crate) provider: String,
    pub(crate) call: CloudCall,
}

pub(crate) enum CloudCall {
    AddRule {
        group: String,
        rule: FirewallRule,
    },
    RemoveRule {
        group: String,
        rule: FirewallRule,
    },
    Update {
        node: NodeName,
        /// The provider's own id.
        machine: MachineId,
        settings: Option<Tree>,
        /// Set first: the hash of an earlier version is recognised only by the tags that are about to change.
        tags: Tags,
    },
    /// An error: they could not be listed, which the run reports.
    RemoveAbandoned(Result<Vec<Abandoned>, ProviderError>),
    /// A disk with the data of a volume.
    ReportKept(Abandoned),
}

impl CloudOrder {
    pub(crate) fn closes_access(&self) -> bool {
        matches!(self.call, CloudCall::RemoveRule { .. })
    }
}

/// Rules to add to the firewall of a host, or to remove from it.
pub(crate) struct FirewallOrder {
    pub(crate) node: NodeName,
    pub(crate) host: Tree,
    pub(crate) rules: BTreeSet<HostRule>,
    pub(crate) removes: bool,
}

/// Those that the cluster has, each with its provider.
pub(crate) type Allocated = Vec<(SelectedProvider, FixedAddress)>;

pub(crate) struct VpnOrders {
    pub(crate) unused: Allocated,
}

/// What the provider gets when the plan is carried out.
pub(crate) struct BootOrders {
    pub(crate) wanted: Vec<WantedMachine>,
    pub(crate) changes: Vec<BootChange>,
    /// Of a change of a running system. It is reported last, so that the nodes still get their revocations.
    pub(crate) failure: parking_lot::Mutex<Option<EngineError>>,
}

#[derive(Default)]
pub(crate) struct SharedOrders {
    /// Items that no node wants any more, by the nodes that list them.
    pub(crate) released: BTreeMap<NodeName, BTreeSet<String>>,
    /// The keys that each node writes again, by their users.
    pub(crate) keys: BTreeMap<NodeName, BTreeMap<String, Vec<String>>>,
    /// The nodes that may have a shared file system, and have not said what they would keep.
    pub(crate) unasked: BTreeSet<NodeName>,
    /// The path of each released item.
    pub(crate) paths: BTreeMap<String, String>,
}

/// The nodes to prepare, the keeper first.
pub(crate) struct Preparations(pub(crate) Vec<NodeName>);

pub(crate) type Keys = BTreeMap<NodeName, BTreeSet<String>>;

pub(crate) struct BackupOrders {
    pub(crate) keys: Keys,
    /// A node that has data, and cannot back it up. The run stops only after it has ended access.
    pub(crate) obstacle: Option<(NodeName, String)>,
}

/// What the record has for each of these nodes during the run.
pub(crate) struct Restores {
    pub(crate) pending: BTreeMap<NodeName, Option<PendingRestore>>,
    /// The nodes that give up a restore, and get no other.
    pub(crate) ending: BTreeSet<NodeName>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PendingRestore {
    pub(crate) id: String,
    pub(crate) keys: BTreeSet<String>,
    pub(crate) at: Option<Timestamp>,
    /// Whether the node's data is gone. Then each later run continues the restore, as it does once the node has begun it.
    pub(crate) is_needed: bool,
}
