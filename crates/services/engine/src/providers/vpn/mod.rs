//! The VPN of a cluster, on the owner's side: its record, and the way to nodes in it.
//!
//! A node's address in the VPN takes the place of that of its machine, so nothing else has to know about sites. See
//! `docs/decisions/0093-private-network.md`.

pub(crate) mod dialer;
pub(crate) mod network;
mod state;

pub use muster_compile::sections::vpn::{INVITED, Settings};
pub use network::{Invitation, Member, Network, Person, TunnelEnd};
pub use state::Vpn;
pub(crate) use state::{other_addresses, site_address};
