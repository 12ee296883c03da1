//! Lists what nodes have kept.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::Kept;
use muster_plan::ResourceChange;
use muster_types::{ClusterName, KeptItem, NodeName};

use crate::agents::link::Replies;
use crate::inspect::facts::{agents, query_agents};
use crate::inspect::observe::observe;
use crate::planning::prepared::Prepared;
use crate::{Engine, EngineConfig, EngineError};

impl Engine {
    /// What these nodes keep, and those of them that do not answer.
    pub async fn kept(
        &self,
        cluster: &ClusterName,
        nodes: &BTreeSet<NodeName>,
    ) -> Result<(Vec<KeptItem>, Vec<NodeName>), EngineError> {
        let mut agents = agents(&self.config, &observe(&self.config, cluster).await?);
        agents.retain(|node, _| nodes.contains(node));
        let replies = query_agents(&self.config, &agents).await;
        let silent = nodes.iter().filter(|node| !replies.get(*node).is_some_and(Result::is_ok)).cloned().collect();
        Ok((kept_now(&self.config, &replies), silent))
    }
}

pub(crate) fn kept_now(config: &EngineConfig, replies: &Replies) -> Vec<KeptItem> {
    grouped(config, replies.iter().filter_map(|(node, reply)| Some((node, reply.as_ref().ok()?.kept()))))
}

/// What the nodes keep after the plan has run.
pub(crate) fn kept_after(config: &EngineConfig, prepared: &Prepared, changes: &[ResourceChange]) -> Vec<KeptItem> {
    let mut lists = kept_by_node(prepared);
    let mut released = super::removed_items(changes);
    released.retain(|item| lists.values().flatten().any(|kept| kept.item == *item && kept.shared_file.is_some()));
    for list in lists.values_mut() {
        list.retain(|kept| !released.contains(&kept.item));
    }
    grouped(config, lists)
}

/// What each node that stays keeps once it has its next document.
pub(super) fn kept_by_node(prepared: &Prepared) -> BTreeMap<&NodeName, Vec<Kept>> {
    let staying = prepared.plan.actions().iter().filter(|action| !action.verb.is_destructive());
    let lists = staying.filter_map(|action| {
        let kept = match prepared.edits.preview(&action.node) {
            Some(preview) => preview.reply.kept.clone(),
            None => prepared.replies.get(&action.node)?.as_ref().ok()?.kept(),
        };
        Some((&action.node, kept))
    });
    lists.collect()
}

pub(crate) fn grouped<'a>(
    config: &EngineConfig,
    lists: impl IntoIterator<Item = (&'a NodeName, Vec<Kept>)>,
) -> Vec<KeptItem> {
    let mut grouped: BTreeMap<Kept, Vec<NodeName>> = BTreeMap::new();
    for (node, list) in lists {
        for kept in list {
            grouped.entry(kept).or_default().push(node.clone());
        }
    }
    let redactor = config.redactor.clone();
    let item = |(Kept { item, recipe, reason, .. }, nodes)| KeptItem {
        item,
        nodes,
        recipe,
        reason: redactor.cleaned(&reason),
    };
    grouped.into_iter().map(item).collect()
}
