//! Has nodes remove or forget what they have kept.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use muster_api::{CHANGE_KEPT, Kept, KeptAction, KeptRequest};
use muster_types::{ClusterName, KeptItem, NodeName};

use crate::inspect::facts::agents;
use crate::inspect::observe::observe;
use crate::resources::configuration::kept::grouped;
use crate::{Engine, EngineError};

impl Engine {
    /// Returns those of the items that are still kept, or may be.
    pub async fn change_kept(
        &self,
        cluster: &ClusterName,
        action: KeptAction,
        items: &[KeptItem],
    ) -> Result<Vec<KeptItem>, EngineError> {
        let generation = self.hold(cluster).await?.check()?;
        let agents = agents(&self.config, &observe(&self.config, cluster).await?);
        let nodes: BTreeSet<&NodeName> = items.iter().flat_map(|kept| &kept.nodes).collect();

        let mut work = Vec::new();
        for node in nodes {
            let own = items.iter().filter(|kept| kept.nodes.contains(node)).map(|kept| kept.item.clone());
            let request = KeptRequest { generation, action, items: own.collect() };
            let link = agents.get(node);
            work.push(async move {
                let reply = match link {
                    Some(link) => link.ask(&CHANGE_KEPT, &request).await.map_err(|error| error.to_string()),
                    None => Err("its machine does not run".to_owned()),
                };
                let unchanged = |reason: String| {
                    request
                        .items
                        .into_iter()
                        .map(|item| Kept { item, recipe: None, reason: reason.clone(), shared_file: None })
                        .collect()
                };
                (node, reply.unwrap_or_else(unchanged))
            });
        }
        let replies: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        Ok(grouped(&self.config, replies))
    }
}
