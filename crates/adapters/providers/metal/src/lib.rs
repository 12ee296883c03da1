//! The provider `metal`: boots the physical machines that a file lists from the network, and writes the system to a disk, runs it
//! from memory, or starts an installer. See `docs/decisions/0091-bare-metal.md`.

mod bmc_report;
mod boot;
mod claim;
mod discovery;
mod encryption;
mod factory;
mod file;
mod guest;
mod hardware;
mod images;
mod messages;
mod metal;
mod network;
mod node_network;
mod observe;
mod planning;
mod power;
mod provider;
mod record;
mod repair;
mod switching;

#[cfg(test)]
mod tests;

pub use bmc_report::describe_bmc;
pub use discovery::{Discovered, Discovery, DiscoveryRequest};
pub use factory::MetalFactory;
pub use hardware::{Card, DiskFacts, Hardware};

const NAME: &str = "metal";
