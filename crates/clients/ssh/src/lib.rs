//! A client of the system's `ssh`: commands, files and connections over one connection to each host.
//!
//! It runs the installed `ssh`, so that `~/.ssh/config`, agents, hardware keys, certificates and jump hosts work as on the command
//! line. [`Client::connect`] logs in once; all [`Session`]s share that connection, and hosts behind a jump host share the connection
//! to it. A connection ends with its last session, also when this process is killed.

mod accepted_key;
mod client;
mod command;
mod connection;
mod controller_login;
mod dialer;
mod error;
mod host_keys;
pub mod install;
mod new_login;
mod once;
mod output;
mod payload;
mod resolve;
mod root;
mod script;
mod session;
mod shell;
mod target;
mod tunnel;
pub mod witness;

pub use client::{Client, HostKeys, Settings};
pub use controller_login::ControllerLogin;
pub use dialer::SshDialer;
pub use error::{Problem, SshError};
pub use host_keys::known_hosts_name;
pub use once::{OnOutput, Source, Stream};
pub use output::Output;
pub use payload::Payload;
pub use resolve::Resolved;
pub use session::{RemoteFile, Session};
pub use target::{Target, TargetError};
pub use tunnel::TUNNEL_READY;

/// The maximum difference of a host to this machine's clock. Certificates allow for an hour between two nodes.
pub const CLOCK_MAX: std::time::Duration = std::time::Duration::from_mins(20);
