//! Finds nodes that form a gossip ring of their own, for example because `up` was interrupted while they joined. Pure.

use std::collections::{BTreeSet, HashSet};

use muster_api::{GossipConfig, View};
use muster_types::{NodeName, NodeSet};

use crate::agents::link::Replies;

/// The views of the nodes that report that they are gossip members.
pub(crate) fn views(replies: &Replies) -> Vec<(&NodeName, &View)> {
    let views = replies.iter().filter_map(|(node, reply)| {
        let view = reply.as_ref().ok()?.membership.as_ref().filter(|view| view.place.is_some())?;
        Some((node, view))
    });
    views.collect()
}

/// The names in the node set of a view.
pub(crate) fn names(set: &str) -> HashSet<String> {
    let set = NodeSet::parse(set).ok();
    set.as_ref().and_then(NodeSet::names).unwrap_or_default().into_iter().map(str::to_owned).collect()
}

/// The members outside the largest ring. Two members are in one ring if either knows the other, even as failed: the gossip
/// connects those again by itself.
pub(crate) fn separated<'a>(views: &[(&'a NodeName, &View)]) -> BTreeSet<&'a NodeName> {
    let mut rings: Vec<BTreeSet<&NodeName>> = Vec::new();
    for (node, view) in views {
        let mut known = names(&view.alive);
        known.extend(view.doubts.iter().map(|doubt| doubt.node.clone()));
        let members = views.iter().map(|(other, _)| *other);
        let mut ring: BTreeSet<_> = members.filter(|other| other == node || known.contains(other.as_str())).collect();
        for other in std::mem::take(&mut rings) {
            if other.is_disjoint(&ring) {
                rings.push(other);
            } else {
                ring.extend(other);
            }
        }
        if ring.len() == views.len() {
            return BTreeSet::new();
        }
        rings.push(ring);
    }
    // A node that has failed to reach its seeds is the worst seed for others.
    let alone: BTreeSet<_> = views.iter().filter(|(_, view)| view.alone.is_some()).map(|(node, _)| *node).collect();
    rings.sort_by_cached_key(|ring| std::cmp::Reverse(ring.difference(&alone).count()));
    rings.into_iter().skip(1).flatten().collect()
}

/// Why a node has to join the gossip again, if so. `None` also for an agent that does not support the gossip.
pub(crate) fn is_missing(view: Option<&View>, wanted: &GossipConfig) -> Option<&'static str> {
    match &view?.place {
        None => Some("it has not joined the gossip yet"),
        Some(place) if place.tags != wanted.tags => Some("its tags have changed"),
        Some(place) if place != wanted => Some("the gossip ports have changed"),
        Some(_) if view?.alone.is_some() => Some("it finds no other node"),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use muster_api::{MemberStatus, SuspicionReport};

    use super::*;

    fn sees(alive: &str) -> View {
        View { alive: alive.to_owned(), ..View::default() }
    }

    fn lost(node: &str, alive: &str) -> View {
        let doubt = SuspicionReport {
            node: node.to_owned(),
            status: MemberStatus::Failed,
            since_ms: 0,
            accusers: Vec::new(),
            evidence: String::new(),
            stream_only: false,
        };
        View { doubts: vec![doubt], ..sees(alive) }
    }

    /// The views are those of `a-1`, `a-2` and so on.
    fn outside(views: &[View]) -> String {
        let nodes: Vec<NodeName> =
            (1..=views.len()).map(|index| NodeName::new(format!("a-{index}")).unwrap()).collect();
        let views: Vec<_> = nodes.iter().zip(views).collect();
        muster_types::fold_names(separated(&views).into_iter().map(NodeName::as_str))
    }

    #[test]
    fn the_smaller_rings_are_separated() {
        let (small, large) = (sees("a-[1-2]"), sees("a-[3-5]"));
        assert_eq!(outside(&[small.clone(), small, large.clone(), large.clone(), large, sees("a-6")]), "a-[1-2,6]");
        assert_eq!(outside(&[lost("a-9", "a-1"), lost("a-9", "a-2")]), "a-2", "a node that is gone connects no rings");
        assert_eq!(outside(&[View { alone: Some("refused".to_owned()), ..sees("a-1") }, sees("a-2")]), "a-1");
    }

    #[test]
    fn members_that_the_gossip_will_connect_are_one_ring() {
        assert_eq!(outside(&[]), "");
        assert_eq!(outside(&[sees("a-1"), sees("a-2"), sees("a-[1-3]")]), "");
        assert_eq!(outside(&[sees("a-1"), lost("a-1", "a-2")]), "");
    }
}
