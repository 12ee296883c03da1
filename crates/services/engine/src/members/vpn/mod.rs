//! The VPN of a cluster, on the owner's side: its record, its plan, and the way to nodes in it.
//!
//! A node's address in the VPN takes the place of that of its machine, so nothing else has to know about sites. See
//! `docs/decisions/0093-private-network.md`.

pub(crate) mod dialer;
pub(crate) mod fixed_addresses;
mod network;
pub(crate) mod plan;
pub(crate) mod run;
mod settings;
mod state;

pub use network::{Invitation, Member, Network, Person, TunnelEnd};
pub use settings::Settings;
pub(crate) use settings::VpnSection;
pub use state::Vpn;
pub(crate) use state::{other_addresses, site_address};

/// The provider of machines that join by an invitation, and are reached only through the hubs.
pub const INVITED: &str = "invited";
