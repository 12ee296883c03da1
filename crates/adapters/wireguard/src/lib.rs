//! The VPN of a cluster: WireGuard tunnels between nodes, through hubs and within sites. See `docs/decisions/0093-private-network.md`.

mod config;
mod device;
mod error;
mod folder;
mod invitation;
mod keys;
mod message;
mod paths;
mod profile;
mod range;
mod sources;
mod status;
mod tunnel;

pub use config::{Config, INTERFACE, Interface, OpenInvitation, PROBE_PORT, Peer, Role, with_port};
pub use error::TunnelError;
pub use folder::Folder;
pub use invitation::Token;
pub use keys::{KeyError, PrivateKey, PublicKey};
pub use profile::{Profile, qr_code};
pub use range::{NETWORKS_SCRIPT, Range, RangeError, networks_in};
pub use status::{CONFIGURE, Driver, KEY, LEAVE, PART, PROGRAM_HASH, PeerStatus, REMOVE, REPORT, Report, Status};
pub use tunnel::run;
