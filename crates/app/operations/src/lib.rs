//! Operations on clusters and their nodes. Each takes a plain request, reports through the context, and returns its result.

pub mod access;
pub mod ansible;
pub mod audit;
pub mod backup;
pub mod ca;
pub mod chaos;
pub mod exec;
pub mod forward;
pub mod gossip;
pub mod images;
pub mod inspect;
pub mod lifecycle;
pub mod logs;
pub mod nodes;
pub mod services;
pub mod sweep;
pub mod this_machine;
pub mod upgrade;
pub mod volumes;
pub mod vpn;
pub mod worker;
