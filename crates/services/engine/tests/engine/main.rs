//! Tests the engine with providers, agents and stores into which faults are injected.

#![expect(clippy::unwrap_used, reason = "helpers of tests panic like tests do")]
#![expect(clippy::disallowed_methods, reason = "tests the engine, without the guards of commands")]

mod audit;
mod boot;
mod cost;
mod crash;
mod drain;
mod drift;
mod facts;
mod failures;
mod follow;
mod health;
mod image_builds;
mod lease;
mod node_operations;
mod occopus;
mod openings;
mod order;
mod owners;
mod policies;
mod protection;
mod providers;
mod reading;
mod removal;
mod scale;
mod shared_files;
mod sim;
mod status;
mod support;
mod unreadable_records;
mod up;
