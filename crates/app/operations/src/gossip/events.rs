//! Sends signed events to nodes.

use muster_app::error::Failure;
use muster_cluster::agents::gossip::{GossipClient, Targets, What};

/// Returns the members that the node set has selected.
pub async fn send(peers: &GossipClient, what: What, nodes: &str) -> Result<Targets, Failure> {
    let targets = Targets::choose(peers, nodes, &peers.members().await?)?;
    let request = peers.sign(what, &targets).await?;
    // If several agents forward the event, nodes accept it once.
    peers
        .ask(|agent| {
            let request = request.clone();
            async move { agent.event(&request).await }
        })
        .await?;
    Ok(targets)
}
