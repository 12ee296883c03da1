//! Keeps the state in `PostgreSQL`, in a schema named `muster`.

mod client;
mod codec;
mod connect;
mod leases;
mod pool;
mod runtime;
mod server;
mod session;
mod settings;

pub(crate) use client::Client;
pub use leases::{CONTROL, HeldLease, LeaseEntry};
pub use server::{Moves, Server};
pub use settings::Settings;
