//! Tells which node a machine was created for.

use muster_provider::Machine;
use muster_types::NodeName;

/// The node that a machine was created for.
pub const NODE_TAG: &str = "muster.node";

/// From its tag, or else from its name.
pub(crate) fn node_of(machine: &Machine) -> NodeName {
    let tagged = machine.tags.get(NODE_TAG).and_then(|name| NodeName::new(name.clone()).ok());
    tagged.unwrap_or_else(|| machine.name.clone())
}
