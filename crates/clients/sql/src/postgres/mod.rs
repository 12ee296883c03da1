//! Keeps the state in `PostgreSQL`, in a schema named `muster`.

mod batch;
mod channel_binding;
mod client;
mod codec;
mod connect;
mod keywords;
mod leases;
pub(crate) mod migrations;
mod ownership;
mod pool;
mod pooler;
mod runtime;
mod server;
mod session;
mod settings;
mod timeline;
mod trust;

pub(crate) use client::Client;
pub use leases::{CONTROL, HeldLease, LeaseEntry};
pub use server::{Moves, Server};
pub use settings::Settings;
pub use timeline::promotions_between;
