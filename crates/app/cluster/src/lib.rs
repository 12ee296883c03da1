//! Clusters in this state folder: finding, reading, opening, changing and removing them, with their files and secrets.

pub mod adoption;
pub mod agents;
pub mod context;
pub mod controller;
pub mod expiry;
pub mod file;
mod guards;
pub mod handover;
pub mod health;
pub mod hosts;
pub mod migrations;
pub mod open;
pub mod resources;
pub mod restore;
pub mod rotation;
pub mod run;
pub mod select;
pub mod services;
pub mod state;
pub mod store;
pub mod versions;
