//! The provider `ssh`: existing machines that are reached by `ssh` become nodes, and are restored when they are removed.
//!
//! A file on the host, the claim, says which cluster it belongs to (`claim`). This machine only stores how to reach it (`record`).

mod absence;
mod addresses;
mod claim;
mod dialer;
mod existing;
mod factory;
mod firewall;
mod handover;
mod host;
mod listing;
mod login_key;
mod logins;
mod ownership;
mod preflight;
mod provider;
mod recognition;
mod record;
mod recovery;
mod settings;
mod this_host;

pub use factory::SshFactory;
pub use this_host::ThisHost;
