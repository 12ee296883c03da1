//! Chooses seed nodes for nodes that join the gossip.

use std::net::IpAddr;
use std::slice;

use futures_util::future::join_all;
use muster_api::FORGET_NODES;
use muster_types::NodeName;
use parking_lot::Mutex;
use rand::seq::IndexedRandom as _;

use crate::agents::link::Replies;
use crate::inspect::observe::Observation;
use crate::members::rings::{separated, views};
use crate::run::Run;

/// Number of seed nodes; more than one, since each may fail at any time.
const CONTACTS: usize = 3;

/// The nodes through which others join. A node becomes a seed only when it has joined, since nodes that find only each other
/// would form a second gossip ring.
#[derive(Default)]
pub(crate) struct SeedNodes(Mutex<Seeds>);

#[derive(Default)]
struct Seeds {
    members: Vec<(NodeName, IpAddr)>,
    /// The node that got no seeds in this run. It is a seed at once.
    first: Option<NodeName>,
}

impl Seeds {
    fn add(&mut self, node: &NodeName, address: IpAddr) {
        self.members.retain(|(name, _)| name != node);
        self.members.push((node.clone(), address));
    }
}

impl SeedNodes {
    /// The members of the largest gossip ring; only those on `port`, if it is given.
    pub(crate) fn of(replies: &Replies, observation: &Observation, port: Option<u16>) -> Self {
        let mut views = views(replies);
        views.retain(|(_, view)| port.is_none() || view.place.as_ref().map(|place| place.port) == port);
        let separated = separated(&views);
        let members = views.into_iter().map(|(node, _)| node).filter(|node| !separated.contains(node));
        let members = members.filter_map(|node| Some((node.clone(), *observation.machine(node)?.addresses.first()?)));
        Self(Mutex::new(Seeds { members: members.collect(), first: None }))
    }

    /// Returns seed nodes for a node. If there are members on another provider, it gets only those of one such provider:
    /// so it joins only if the providers' networks are connected.
    pub(crate) fn enter<'p>(
        &self,
        node: &NodeName,
        address: IpAddr,
        provider_of: impl Fn(&NodeName) -> Option<&'p str>,
    ) -> Vec<IpAddr> {
        let mut seeds = self.0.lock();
        if seeds.members.iter().all(|(name, _)| name == node) {
            seeds.add(node, address);
            seeds.first = Some(node.clone());
        }
        let others: Vec<&(NodeName, IpAddr)> = seeds.members.iter().filter(|(name, _)| name != node).collect();
        let own = provider_of(node);
        let elsewhere = others.iter().map(|(name, _)| provider_of(name)).filter(|provider| *provider != own);
        let chosen = elsewhere.collect::<Vec<_>>().choose(&mut rand::rng()).copied().unwrap_or(own);
        let seeds: Vec<IpAddr> =
            others.iter().filter(|(name, _)| provider_of(name) == chosen).map(|(_, address)| *address).collect();
        seeds.sample(&mut rand::rng(), CONTACTS).copied().collect()
    }

    /// The node has reached its seeds.
    pub(crate) fn joined(&self, node: &NodeName, address: IpAddr) {
        self.0.lock().add(node, address);
    }

    /// The node reports that it is a member. Returns false if it has to reach a seed first: after a start, it may not have
    /// found its former members yet, and it stops looking for them once any node has joined it.
    pub(crate) fn rejoined(&self, node: &NodeName, address: IpAddr) -> bool {
        let mut seeds = self.0.lock();
        if seeds.members.is_empty() {
            seeds.add(node, address);
        }
        seeds.members.iter().any(|(name, _)| name == node)
    }

    /// The node did not answer its invitation. If it was to be the first member, the next node takes its place.
    pub(crate) fn unanswered(&self, node: &NodeName) {
        let mut seeds = self.0.lock();
        if seeds.first.as_ref() == Some(node) {
            seeds.members.retain(|(name, _)| name != node);
        }
    }

    fn some(&self) -> Vec<(NodeName, IpAddr)> {
        self.0.lock().members.sample(&mut rand::rng(), CONTACTS).cloned().collect()
    }

    /// The node is no longer used as a seed.
    pub(crate) fn leave(&self, node: &NodeName) {
        self.0.lock().members.retain(|(name, _)| name != node);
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

#[cfg(test)]
mod tests {
    use super::*;

    fn node(index: u8) -> (NodeName, IpAddr) {
        (NodeName::new(format!("web-{index}")).unwrap(), IpAddr::from([10, 0, 0, index]))
    }

    fn enter(seeds: &SeedNodes, index: u8) -> Vec<IpAddr> {
        let (name, address) = node(index);
        seeds.enter(&name, address, |_| Some("local"))
    }

    #[test]
    fn nodes_that_have_not_joined_are_not_sent_to_each_other() {
        let seeds = SeedNodes::default();
        assert!(enter(&seeds, 1).is_empty());
        for index in [2, 3, 2] {
            assert_eq!(enter(&seeds, index), [node(1).1]);
        }
        seeds.unanswered(&node(3).0);
        assert_eq!(enter(&seeds, 2), [node(1).1]);
        seeds.unanswered(&node(1).0);
        assert!(enter(&seeds, 2).is_empty(), "it takes the place of the first");
        assert_eq!(enter(&seeds, 1), [node(2).1]);
    }

    #[test]
    fn a_started_node_and_a_new_one_find_each_other_in_any_order() {
        let (started, address) = node(1);
        let seeds = SeedNodes::default();
        assert!(seeds.rejoined(&started, address));
        assert_eq!(enter(&seeds, 2), [address]);
        let seeds = SeedNodes::default();
        assert!(enter(&seeds, 2).is_empty());
        assert!(!seeds.rejoined(&started, address));
        assert_eq!(enter(&seeds, 1), [node(2).1]);
    }

    #[test]
    fn a_second_started_node_is_no_seed_until_it_has_reached_the_first() {
        let ((first, first_address), (second, second_address)) = (node(1), node(2));
        let seeds = SeedNodes::default();
        assert!(seeds.rejoined(&first, first_address));
        assert!(!seeds.rejoined(&second, second_address));
        for index in [2, 3] {
            assert_eq!(enter(&seeds, index), [first_address]);
        }
        seeds.joined(&second, second_address);
        assert!(seeds.rejoined(&second, second_address));
    }

    #[test]
    fn a_new_node_gets_earlier_members_as_seeds() {
        let seeds = SeedNodes::default();
        let alike = |_: &NodeName| Some("local");
        let (first, address) = node(1);
        assert!(seeds.enter(&first, address, alike).is_empty());
        for index in 2..20 {
            let (name, address) = node(index);
            let contacts = seeds.enter(&name, address, alike);
            assert_eq!(contacts.len(), CONTACTS.min(usize::from(index) - 1));
            assert!(contacts.iter().all(|contact| *contact < address), "{contacts:?}");
            seeds.joined(&name, address);
        }
        assert!(!seeds.enter(&first, address, alike).contains(&address), "the first one, when it joins again");
        seeds.leave(&first);
        assert_eq!(seeds.0.lock().members.len(), 18);
        // The last node is on another provider.
        let provider = |name: &NodeName| Some(if name.index() == Some(19) { "docker" } else { "local" });
        let (last, last_address) = node(19);
        let (name, address) = node(20);
        assert_eq!(seeds.enter(&name, address, provider), [last_address]);
        seeds.joined(&name, address);
        let contacts = seeds.enter(&last, last_address, provider);
        assert!(contacts.len() == CONTACTS && !contacts.contains(&last_address), "{contacts:?}");
    }
}
