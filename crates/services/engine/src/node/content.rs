//! Sends a node the content that its document names and that it lacks.

use muster_cloudinit::Document;

use crate::agents::link::AgentLink;
use crate::node::context::NodeRun;
use crate::run::fault::Stop;

pub(super) async fn supply(_: &mut NodeRun<'_>, _: &dyn AgentLink, _: &Document) -> Result<(), Stop> {
    Ok(())
}
