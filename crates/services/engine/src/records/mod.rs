//! Reads and writes the records of the state that errors and the links to agents refer to.

pub(crate) mod certificates;
pub mod lineage;
