//! Operations on clusters and their nodes. Each takes a plain request, reports through the context, and returns its result.

pub mod adopt;
pub mod ansible;
pub mod audit;
pub mod backup;
pub mod ca;
pub mod chaos;
pub mod down;
pub mod exec;
pub mod explain;
pub mod extend;
pub mod forward;
pub mod gossip;
pub mod images;
pub mod logs;
pub mod nodes;
pub mod plan;
pub mod services;
pub mod snapshots;
pub mod status;
pub mod sweep;
pub mod up;
pub mod upgrade;
pub mod usage;
pub mod volumes;
pub mod vpn;
pub mod worker;
