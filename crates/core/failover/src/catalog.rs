//! Defines the catalog: the signed document that says what may run where, and which nodes vote.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Definition;

/// The default TCP port for messages between nodes.
pub const PORT: u16 = 7378;
/// The default length of a lease.
pub const LEASE_MS: u64 = 2000;
/// The interval of `Event::Tick`.
pub const TICK_MS: u64 = 50;
/// An overloaded node asks for leases that are up to this many times as long.
const LEASE_FACTOR_MAX: u64 = 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// Nodes accept only a higher one.
    pub serial: u64,
    pub port: u16,
    pub voters: Voters,
    pub nodes: BTreeMap<String, NodeEntry>,
    pub services: BTreeMap<String, Service>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    pub address: IpAddr,
    pub drained: bool,
    /// The operator has made sure that it is powered off. It runs nothing while this is set.
    #[serde(default)]
    pub off: bool,
    /// The serial numbers of the certificates of its earlier machines, in hexadecimal.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "agents of all versions read this format")]
pub struct Service {
    pub definition: Definition,
    /// The nodes that its rules select.
    pub allowed: BTreeSet<String>,
    /// The nodes that write its load balancer configuration.
    pub balancers: BTreeSet<String>,
    /// A change restarts the service, and makes nodes forget its failures.
    pub revision: u64,
    pub stopped: bool,
    /// It is `stopped` only for a step of a command. If that is interrupted, the next one starts it again.
    #[serde(default)]
    pub paused: bool,
    /// It and the services that run with it are not checked, started or moved.
    #[serde(default)]
    pub maintenance: bool,
    pub moved: Option<Move>,
    /// Whether the cluster file defines it, instead of a command.
    pub from_file: bool,
    /// The definition to return to, while an update has not been found healthy.
    pub previous: Option<Definition>,
}

/// An order to move a service once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub to: String,
    /// Of the first catalog with this order.
    pub serial: u64,
}

/// The voters of one epoch, which form a Raft group of their own. Only `stage` changes within an epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    pub epoch: u64,
    pub lease_ms: u64,
    pub members: Vec<VoterId>,
    pub stage: Stage,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterId {
    pub name: String,
    /// A random number that is stored with its votes. A node that has lost its disk has another one, and is not this voter.
    pub disk: u64,
    /// The provider's id of its machine.
    pub machine: String,
}

/// Voters are replaced in the order `Open`, `Closing`, `Opening` (in the next epoch), `Open`. Between the two `Open`, leases
/// are renewed, but no new ones are granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    Open,
    Closing,
    Opening { previous: Box<Voters> },
}

impl Service {
    pub fn new(definition: Definition, revision: u64) -> Self {
        let (allowed, balancers) = (BTreeSet::new(), BTreeSet::new());
        Self {
            definition,
            allowed,
            balancers,
            revision,
            stopped: false,
            paused: false,
            maintenance: false,
            moved: None,
            from_file: false,
            previous: None,
        }
    }
}

impl Voters {
    pub fn first(members: Vec<VoterId>, lease_ms: u64) -> Self {
        Self { epoch: 1, lease_ms, members, stage: Stage::Open }
    }

    /// Two voters result from `prefer: availability`: each continues without the other.
    pub fn is_pair(&self) -> bool {
        self.members.len() == 2
    }

    /// How many voters must agree.
    pub fn majority(&self) -> usize {
        if self.is_pair() { 1 } else { self.members.len() / 2 + 1 }
    }

    pub fn contains(&self, name: &str) -> bool {
        self.members.iter().any(|voter| voter.name == name)
    }

    pub(crate) fn lease_max_ms(&self) -> u64 {
        self.lease_ms * LEASE_FACTOR_MAX
    }

    /// No promise of a voter lasts longer.
    pub fn promise_max_ms(&self) -> u64 {
        promise_ms(self.lease_max_ms())
    }

    /// The longest time from the failure of a node to the start of its services elsewhere: usually, and if the node was
    /// overloaded before.
    pub fn failover_ms(&self) -> (u64, u64) {
        let deciding = 4 * TICK_MS;
        (promise_ms(self.lease_ms) + deciding, self.promise_max_ms() + deciding)
    }

    /// The voters that are being replaced. Before the next stage, too few of them for a majority may be left that neither have
    /// this catalog nor are gone for ever, and from then on their `promise_max_ms` must pass.
    pub fn retiring(&self) -> Option<&Self> {
        match &self.stage {
            Stage::Open => None,
            Stage::Closing => Some(self),
            Stage::Opening { previous } => Some(previous),
        }
    }

    /// The next stage on the way to these members and this lease; `None` if they are in office.
    pub fn next(&self, members: &[VoterId], lease_ms: u64) -> Option<Self> {
        match self.stage {
            Stage::Open if self.members == members && self.lease_ms == lease_ms => None,
            Stage::Open => Some(Self { stage: Stage::Closing, ..self.clone() }),
            Stage::Closing => {
                let stage = Stage::Opening { previous: Box::new(self.clone()) };
                Some(Self { epoch: self.epoch + 1, lease_ms, members: members.to_vec(), stage })
            }
            Stage::Opening { .. } => Some(Self { stage: Stage::Open, ..self.clone() }),
        }
    }
}

/// How long a voter refuses others after it has granted a lease. The margin is for clocks that run at different rates, and
/// for the time that it takes to kill a service.
pub(crate) fn promise_ms(lease_ms: u64) -> u64 {
    lease_ms + lease_ms / 8 + 50
}
