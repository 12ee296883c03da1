//! The provider `ec2`: machines of Amazon EC2, and of clouds with the same API. `docs/decisions/0044-ec2.md` gives the reasons.

mod api;
mod bucket;
mod catalog;
mod cloud_resources;
mod disks;
mod errors;
mod expiry;
mod factory;
mod firewall;
mod image_builder;
mod instances;
mod launch;
mod notes;
mod preflight;
mod provider;
mod query;
mod quota;
mod region;
mod resources;
mod settings;

pub use api::Transport;
pub use factory::Ec2Factory;
pub use firewall::shared::create_shared_group;

type Result<T> = std::result::Result<T, muster_provider::ProviderError>;
