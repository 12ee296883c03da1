//! Clusters in this state folder: finding, reading, opening, changing and removing them, with their files and secrets.

pub mod adoption;
pub mod agents;
pub mod audit;
pub mod context;
pub mod controller_dir;
pub mod documents;
pub mod expiry;
pub mod file;
pub mod format;
pub mod gossip;
pub mod health;
pub mod hosts;
pub mod lease;
pub mod migrations;
pub mod open;
pub mod registry;
pub mod remove;
pub mod resources;
pub mod run;
pub mod select;
pub mod state;
