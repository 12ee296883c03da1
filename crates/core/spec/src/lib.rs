//! Defines the typed model of a cluster file and reads it from a YAML tree. Pure: files that it refers to are read elsewhere.

mod cluster;
mod edition;
mod group;
mod healing;
mod health;
mod hosts;
mod model;
mod names;
mod needs;
mod node_names;
mod node_settings;
mod ports_mounts;
mod rollout;
mod schema;
mod secrets;
mod section;
mod values;
mod variant;
mod work;

pub use cluster::{Context, read, read_with};
pub use health::read_health;
pub use hosts::number_hosts;
pub use model::{
    CloudInit, ClusterSpec, Count, DEFAULT_CHECK_TIMEOUT, DEFAULT_PROVIDER, DEFAULT_TIMEOUT, GroupSpec, HealingSpec,
    HealthSpec, HostSpec, Lifetime, MountSpec, MysqlDatabase, OnFailure, OutsideSpec, Population, PublishSpec,
    RecipeRef, ScaleBy, ScaleSpec, SecretSource, SecretSpec, SizeSpec, Variant, WorkerSpec,
};
pub use needs::{check_needs, find_cycles};
pub use node_names::short_host_name;
pub use node_settings::KEYS as NODE_SETTINGS;
pub use rollout::RolloutSpec;
pub use schema::{SchemaContext, port_schema, provider_definition, schema};
pub use section::{KnownSection, Section, add_sections};
pub use values::is_memory;
pub use values::port as read_port;
