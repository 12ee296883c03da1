//! The provider `local`: sandbox nodes in Linux namespaces, which the cluster's supervisor runs.
//!
//! `factory` and `provider` run in commands; `driver` and `launch` in the supervisor; `node` inside the node.

mod capacity;
mod doctor;
mod driver;
mod factory;
mod host_packages;
mod launch;
mod node;
mod provider;
mod request;
mod settings;

pub use driver::SANDBOX_NODES;
pub use factory::LocalFactory;
pub use node::init::run as run_node_init;
pub use node::systemd::agent_start;
