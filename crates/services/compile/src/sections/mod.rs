//! Reads the sections of cluster files that are not part of the groups.

pub mod admissions;
pub mod gossip;
pub mod networks;
pub mod notify;
pub mod schedules;
pub mod services;
pub mod vpn;
