//! Decides where highly available services run, and makes sure that each runs at most once. Pure: agents and the simulation
//! pass in messages, events and the time, and carry out the returned actions.
//!
//! `docs/decisions/0060-service-leases.md` explains why this is safe. Times are milliseconds of a clock that is never set.

mod catalog;
mod definition;
mod delay;
mod followed_files;
mod holder;
mod member;
mod message;
pub mod operator;
mod pair;
mod placement;
mod promises;
mod random;
mod relations;
mod replica;
mod routes;
mod status;
mod table;
mod voter;

pub use catalog::{Catalog, LEASE_MS, Move, NodeEntry, PORT, Service, Stage, TICK_MS, VoterId, Voters};
pub use definition::{
    Balancer, CHECK_FAILURES, Check, Definition, Instances, Kind, Options, Program, Rules, SERVICES_MAX, base_name,
    check_name, check_together, replace_placeholder,
};
pub use member::{Action, Event, Identity, Member};
pub use message::Message;
pub use random::Random;
pub use replica::Stored;
pub use status::{
    CATALOG_PATH, Incident, InstanceStatus, LEFT_ACTIVE, LOG_MARK, LOG_PATH, NodeStatus, PROTOCOL, Publication, Query,
    STATUS_PATH, State, Wait,
};
pub use table::{Assignment, Table};
