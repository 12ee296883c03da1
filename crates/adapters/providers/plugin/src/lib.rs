//! Providers that are programs named `muster-provider-NAME`. `docs/reference/plugin-protocol.md` describes the protocol, and
//! `docs/decisions/0100-plugins.md` gives the reasons.

mod account;
mod client;
mod contract;
mod discovery;
mod factory;
mod machines;
mod process;
mod protocol;
mod provider;
mod requests;
mod settings;

pub use contract::ContractRun;
pub use discovery::{PROGRAM_PREFIX, Plugin, installed};
pub use factory::{Connection, PluginFactory};
pub use process::{Ended, Transport};

type Result<T> = std::result::Result<T, muster_provider::ProviderError>;
