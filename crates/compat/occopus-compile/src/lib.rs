//! Compiles infrastructure descriptions of Occopus, with their node definitions, into clusters for the engine.
//!
//! `core/occopus` interprets the files; this crate turns the result into groups, documents and checks.

mod clouds;
mod cluster;
mod compare;
mod compile;
mod container;
mod ids;
mod import;
mod lookup;
mod read;
mod refuse;
mod render;
mod user_data;

pub use cluster::{Commands, CompiledExt, OccopusParts};
pub use compare::{Difference, differences};
pub use compile::{NodeDefinitions, Occopus, compile};
pub use muster_engine::compile::{cluster_id as infra_id, node_id};
pub use read::{DEFINITIONS_FILE, cluster_name, is_infrastructure};
