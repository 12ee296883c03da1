//! Identifiers, names and quantities that all crates share. No I/O, few dependencies.

pub mod host_facts;
mod ids;
mod kept;
mod mac;
mod names;
mod natural;
mod network;
mod node_data;
mod nodeset;
mod phase;
mod printable;
mod redacted;
mod resource;
pub mod shell;
mod size;
pub mod text;
pub mod upgrade;

pub use ids::{ClientToken, Generation, MachineId, RunId};
pub use jiff::{SignedDuration, Timestamp};
pub use kept::KeptItem;
pub use mac::{Mac, MacError};
pub use names::{ClusterName, GroupName, NameError, NodeName};
pub use natural::natural_order;
pub use network::{InterfaceAddress, NetworkError, NetworkSelector, is_announceable, parse_network};
pub use node_data::{
    DataClaim, DataIdentity, DataKind, DataStage, FormerUser, NodeData, PlaceIdentity, VolumeIdentity,
};
pub use nodeset::{
    Aliases, Candidate, NODE_SET_NAMES_MAX, NodeSet, NodeSetError, Unknown, fold, fold_names, matches_wildcards,
    quoted, split_cluster,
};
pub use phase::Phase;
pub use printable::{Lines, OneLine, is_obeyed_by_terminals};
pub use redacted::Redacted;
pub use resource::ResourceKind;
pub use size::{ByteSize, ByteSizeError};
