//! What the providers of clouds share: user data, access to machines, one listing for all of them, the preflight report and the
//! removal of leftovers. `docs/decisions/0043-cloud-machines.md` gives the reasons.

mod access;
mod auth_data;
mod boot;
mod leftovers;
mod listing;
mod logins;
mod open_ports;
mod preflight;
mod routes;
mod scope;
#[cfg(feature = "simulation")]
mod simulation;
mod user_data;

pub use access::{Access, AccessSettings, SshAccess};
pub use auth_data::AuthData;
pub use boot::Mirror;
pub use leftovers::{Leftovers, remove_all};
pub use listing::{CloudMachine, Listing, Source};
pub use open_ports::{OPEN_TAG, OpenPorts};
pub use preflight::{clock, report};
pub use scope::{NAME_TAG, SCOPE_DOCUMENT, SCOPE_TAG, Scope, TOKEN_TAG};
#[cfg(feature = "simulation")]
pub use simulation::NoAccess;
pub use user_data::Extras;

type Result<T> = std::result::Result<T, muster_provider::ProviderError>;
