//! Makes, tests and restores the backups of one node with restic. A timer or the owner starts it, and it needs no agent.

mod backup;
mod files;
mod folder;
mod get;
mod manifest;
mod mounts;
mod node;
mod orders;
mod prepare;
mod programs;
mod prune;
mod restic;
mod restore;
mod scheduled;
mod scripts;
mod server;
mod test_restore;

pub use node::Node;
