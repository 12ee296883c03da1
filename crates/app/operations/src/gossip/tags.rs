//! Reads and changes the tags of gossip members.

use std::collections::BTreeMap;

use muster_api::TagsRequest;
use muster_app::error::Failure;
use muster_cluster::agents::gossip::{GossipClient, Targets};
use muster_cluster::context::Context;
use muster_types::NodeName;

/// Returns each selected member with its tags afterwards. An empty request only reads them.
pub async fn change(
    nodes: &str,
    request: &TagsRequest,
    context: &Context,
) -> Result<Vec<(String, BTreeMap<String, String>)>, Failure> {
    let peers = GossipClient::open(None, context).await?;
    let members = peers.members().await?;
    let chosen = Targets::choose(&peers, nodes, &members)?.nodes;

    let mut rows = Vec::new();
    for member in members.members.into_iter().filter(|member| chosen.contains(&member.name)) {
        let mut tags = member.tags;
        if !request.set.is_empty() || !request.delete.is_empty() {
            let node = NodeName::new(member.name.as_str()).map_err(anyhow::Error::from)?;
            tags = peers.ask_one(&node, async |agent| agent.tags(request).await).await?;
        }
        rows.push((member.name, tags));
    }
    Ok(rows)
}
