//! The provider `docker`: machines are containers of Docker or Podman.
//!
//! Each scope has a network, and a volume with this program, which is mounted in all its containers. The program is the first
//! process of a container: it runs the agent, or starts systemd if the image has it (`inside`). The engine's list of containers is
//! the only record of machines; this machine stores only the engine's address (`scope`).

mod addresses;
mod connection;
mod creation;
mod debian;
mod dialer;
mod errors;
mod events;
mod factory;
mod images;
mod inside;
mod machine;
mod network;
mod preflight;
mod program;
mod provider;
mod relay;
mod request;
mod scope;
mod settings;
mod volumes;

pub use factory::DockerFactory;
pub use inside::run as run_in_container;
pub use scope::id as scope_id;
