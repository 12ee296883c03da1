//! Reads files of Occopus: converts infrastructure descriptions and node definitions to a typed model, and renders their
//! templates with the same results as Occopus' own pipeline. Pure: access to other files and to nodes is passed in.

mod cloud;
mod convert;
mod definitions;
mod dump;
mod edges;
mod functions;
mod import;
mod index;
mod infrastructure;
mod load;
mod lookup;
mod model;
#[cfg(test)]
mod properties;
mod render;
mod resolve;
mod resource;
mod scalar;
mod schema;

pub use convert::{Cluster, Options, Origin, to_cluster};
pub use definitions::read_definitions;
pub use import::{Carried, Carry, Import, Imported, ImportedGroup, import};
pub use infrastructure::read_infrastructure;
pub use load::{Loader, with_imports};
pub use lookup::{Instance, Instances, Lookup};
pub use model::{
    ConfigManagement, Contextualisation, Definition, Definitions, Edge, HEALTH_TIMEOUT, HealthCheck, Implementation,
    Infrastructure, Mapping, Neighbour, NodeEntry, NodeMappings, Plugin, Resource, Scaling,
};
pub use resolve::{Context, Fault, Resolved, Target, resolve, resolve_health};
