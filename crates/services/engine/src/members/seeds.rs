//! Chooses seed nodes for nodes that join the gossip.

use std::net::IpAddr;
use std::slice;

use futures_util::future::join_all;
use muster_api::{FORGET_NODES, Place, View};
use muster_types::NodeName;
use parking_lot::Mutex;
use rand::seq::IndexedRandom as _;

use crate::agents::link::Replies;
use crate::inspect::observe::Observation;
use crate::run::Run;

/// Number of seed nodes; more than one, since each may fail at any time.
const CONTACTS: usize = 3;

/// The members in the order in which they joined. Each new node gets earlier members as seeds, so that all form one gossip
/// ring however many join at once.
pub(crate) struct SeedNodes(Mutex<Vec<(NodeName, IpAddr)>>);

impl SeedNodes {
    /// The nodes that report that they are gossip members.
    pub(crate) fn of(replies: &Replies, observation: &Observation) -> Self {
        let takes_part = |view: &View| view.place.is_some();
        let members = replies.iter().filter_map(|(node, reply)| {
            reply.as_ref().ok()?.membership.as_ref().filter(|view| takes_part(view))?;
            Some((node.clone(), *observation.machine(node)?.addresses.first()?))
        });
        Self(Mutex::new(members.collect()))
    }

    /// Returns seed nodes for a node, which counts as a member from now on. If there are members on another provider, it gets
    /// only those of one such provider: so it joins only if the providers' networks are connected.
    pub(crate) fn enter<'p>(
        &self,
        node: &NodeName,
        address: IpAddr,
        provider_of: impl Fn(&NodeName) -> Option<&'p str>,
    ) -> Vec<IpAddr> {
        let mut members = self.0.lock();
        let before = members.iter().position(|(name, _)| name == node).unwrap_or(members.len());
        if members.get(before).is_none_or(|(_, known)| *known != address) {
            members.retain(|(name, _)| name != node);
            members.push((node.clone(), address));
        }
        // A node that joins again may no longer know any earlier member.
        let others: Vec<&(NodeName, IpAddr)> = members.iter().filter(|(name, _)| name != node).collect();
        let own = provider_of(node);
        let elsewhere = others.iter().map(|(name, _)| provider_of(name)).filter(|provider| *provider != own);
        let chosen = elsewhere.collect::<Vec<_>>().choose(&mut rand::rng()).copied().unwrap_or(own);
        let seeds: Vec<IpAddr> =
            others.iter().filter(|(name, _)| provider_of(name) == chosen).map(|(_, address)| *address).collect();
        seeds.sample(&mut rand::rng(), CONTACTS).copied().collect()
    }

    fn some(&self) -> Vec<(NodeName, IpAddr)> {
        self.0.lock().sample(&mut rand::rng(), CONTACTS).cloned().collect()
    }

    /// The node is no longer used as a seed.
    pub(crate) fn leave(&self, node: &NodeName) {
        self.0.lock().retain(|(name, _)| name != node);
    }
}

impl Run<'_> {
    /// Makes other members announce that a node was removed permanently, so that its name becomes free. Otherwise it would
    /// count as failed for a day. Several members are used, since one may itself be about to be removed.
    pub(crate) async fn announce_leave(&self, node: &NodeName) {
        self.seeds.leave(node);
        let reported = self.seeds.some().into_iter().map(async |(other, address)| {
            let link = self.config.links.node(&other, address);
            // A member that does not answer learns of it by the gossip.
            tokio::time::timeout(self.config.limits.ask, link.ask(&FORGET_NODES, slice::from_ref(node))).await.ok();
        });
        join_all(reported).await;
    }
}

/// Why a node has to join the gossip again, if so. `None` also for an agent that does not support the gossip.
pub(crate) fn is_missing(view: Option<&View>, wanted: &Place) -> Option<&'static str> {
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
    use super::*;

    #[test]
    fn a_new_node_gets_earlier_members_as_seeds() {
        let seeds = SeedNodes(Mutex::default());
        let node = |index: u8| (NodeName::new(format!("web-{index}")).unwrap(), IpAddr::from([10, 0, 0, index]));
        let alike = |_: &NodeName| Some("local");
        let (first, address) = node(1);
        assert!(seeds.enter(&first, address, alike).is_empty());
        for index in 2..20 {
            let (name, address) = node(index);
            let contacts = seeds.enter(&name, address, alike);
            assert_eq!(contacts.len(), CONTACTS.min(usize::from(index) - 1));
            assert!(contacts.iter().all(|contact| *contact < address), "{contacts:?}");
        }
        assert!(!seeds.enter(&first, address, alike).contains(&address), "the first one, when it joins again");
        seeds.leave(&first);
        assert_eq!(seeds.0.lock().len(), 18);
        // The last node is on another provider.
        let provider = |name: &NodeName| Some(if name.index() == Some(19) { "docker" } else { "local" });
        let (last, last_address) = node(19);
        let (name, address) = node(20);
        assert_eq!(seeds.enter(&name, address, provider), [last_address]);
        let contacts = seeds.enter(&last, last_address, provider);
        assert!(contacts.len() == CONTACTS && !contacts.contains(&last_address), "{contacts:?}");
    }
}
