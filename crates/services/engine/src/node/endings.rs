//! Tells a node whose access has ended, before it is configured.

use muster_api::access::{END_ACCESS, EndAccess};

use crate::agents::endings::missing;
use crate::inspect::foreign_data::host_of;
use crate::node::context::NodeRun;
use crate::run::fault::{Fault, Stop};
use crate::run::revocation::login_to_keep;
use crate::{EngineError, LinkError};

/// The configuration may still name these people. What remains of their access is reported at the end of the run.
pub(crate) async fn provide(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let config = node.run.config;
    let endings = config.links.endings().map_err(EngineError::store("read whose access has ended"))?;
    if endings.0.is_empty() {
        return Ok(());
    }
    let link = node.link()?;
    let sending = async {
        // Restored homes may have the keys again.
        if node.is_restored || missing(&*link, &endings).await?.is_some() {
            let login = login_to_keep(config, &node.record, node.desired.and_then(host_of)).await;
            link.ask(&END_ACCESS, &EndAccess { endings: endings.clone(), login, sessions: Vec::new() }).await?;
        }
        Ok::<(), LinkError>(())
    };
    let failed =
        |error| Fault::new(format!("it cannot be told whose access has ended: {error}"), "run `muster up` again");
    Ok(sending.await.map_err(failed)?)
}
