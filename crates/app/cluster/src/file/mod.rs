//! Reads and compiles cluster files, their secrets and their stored versions.

mod choice;
pub(crate) mod kept_defaults;
mod missing_providers;
pub mod objections;
pub mod origin;
pub mod provider_settings;
mod public_ports;
pub mod read;
pub(crate) mod sandbox_copy;
pub mod saved_files;
pub mod secrets;
mod stored_versions;
pub(crate) mod target;
