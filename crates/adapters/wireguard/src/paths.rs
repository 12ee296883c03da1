//! Chooses the path to each address: directly, or through one of the hubs. Pure; times are milliseconds.
//!
//! WireGuard accepts a packet only from the peer to which it would send the answer, so both ends must choose alike. Each takes
//! the first hub that reaches both, which they learn from the replies of the hubs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;

use crate::message::Message;
use crate::{Interface, Peer, PublicKey, Role};

/// Probes also keep the mapping of a NAT alive, and show a hub the new address of a node.
const HUB_PROBE_EVERY: u64 = 1_000;
const HUB_SILENCE_MAX: u64 = 3_500;
/// A hub that has restarted needs a new handshake, for which WireGuard by itself waits 15 s.
const HUB_RETRY_AFTER: u64 = 5_000;
/// A hub then forgets the time of a node's last handshake. It would ignore a node that returns with an earlier clock.
const NODE_RESET_AFTER: u64 = 15_000;
const NEIGHBOUR_PROBE_EVERY: u64 = 2_000;
/// In large sites, neighbours are probed less often.
const PROBE_SPACING: u64 = 20;
const NEIGHBOUR_RETRY_AFTER: u64 = 120_000;

pub(crate) struct Paths {
    interface: Interface,
    /// In the order of addresses, which is also that in which hubs are preferred.
    links: BTreeMap<Ipv4Addr, Link>,
    /// The addresses of endpoints that have names.
    pub(crate) resolved: BTreeMap<String, Vec<SocketAddr>>,
    /// What this hub reports.
    reachable: Vec<u8>,
}

/// A peer as the device is to have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PeerSetting {
    /// When it changes, the peer is added anew, without its session and the endpoint that it has moved to.
    pub(crate) epoch: u64,
    pub(crate) endpoint: Option<SocketAddr>,
    pub(crate) allowed: Vec<Ipv4Net>,
}

struct Link {
    peer: Peer,
    /// When the current attempt has begun.
    since: u64,
    endpoint: Option<SocketAddr>,
    /// The position of `endpoint` among those of a hub.
    attempt: usize,
    heard_at: Option<u64>,
    probed_at: Option<u64>,
    /// The last reply of a hub.
    reachable: Vec<u8>,
    direct: Direct,
}

/// The direct path to a neighbour.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direct {
    /// Traffic takes a hub until there is a handshake.
    Trying,
    Used {
        since: u64,
    },
    /// There was a handshake, but no reply.
    Suspended,
}

impl Link {
    fn new(peer: Peer, now: u64) -> Self {
        let endpoint = if let Role::Neighbour { endpoint } = peer.role { Some(endpoint) } else { None };
        let (reachable, direct) = (Vec::new(), Direct::Trying);
        Self { peer, since: now, endpoint, attempt: 0, heard_at: None, probed_at: None, reachable, direct }
    }

    fn is_hub(&self) -> bool {
        matches!(self.peer.role, Role::Hub { .. })
    }

    fn is_connected(&self, now: u64) -> bool {
        match self.peer.role {
            Role::Neighbour { .. } => matches!(self.direct, Direct::Used { .. }) && self.heard_at.is_some(),
            _ => self.heard_at.is_some_and(|heard| now <= heard + HUB_SILENCE_MAX),
        }
    }

    /// Begins anew with a hub that is silent: at the same endpoint if that has worked, or else at the next.
    fn follow_hub(&mut self, now: u64, resolved: &BTreeMap<String, Vec<SocketAddr>>) {
        let Role::Hub { endpoints } = &self.peer.role else { return };
        if self.endpoint.is_some() && now < self.heard_at.unwrap_or(self.since) + HUB_RETRY_AFTER {
            return;
        }
        let addresses =
            |text: &String| text.parse().map_or_else(|_| resolved.get(text).cloned(), |one| Some(vec![one]));
        let candidates: Vec<SocketAddr> = endpoints.iter().filter_map(addresses).flatten().collect();
        self.attempt += usize::from(self.endpoint.is_some() && self.heard_at.is_none());
        if let Some(position) = self.attempt.checked_rem(candidates.len()) {
            (self.endpoint, self.since, self.heard_at) = (Some(candidates[position]), now, None);
        }
    }

    fn follow_neighbour(&mut self, now: u64, has_handshake: bool, probe_every: u64) {
        let next = match self.direct {
            Direct::Trying if has_handshake => {
                self.direct = Direct::Used { since: now };
                return;
            }
            // gotatun gives up after 90 s.
            Direct::Trying | Direct::Suspended if now >= self.since + NEIGHBOUR_RETRY_AFTER => Direct::Trying,
            Direct::Used { since } if now > self.heard_at.unwrap_or(since) + 3 * probe_every => {
                if self.heard_at.is_some() { Direct::Trying } else { Direct::Suspended }
            }
            _ => return,
        };
        (self.direct, self.since, self.heard_at) = (next, now, None);
    }
}

impl Paths {
    pub(crate) fn new(interface: Interface) -> Self {
        Self { interface, links: BTreeMap::new(), resolved: BTreeMap::new(), reachable: Vec::new() }
    }

    /// Keeps the state of peers that have not changed.
    pub(crate) fn set_peers(&mut self, peers: Vec<Peer>, now: u64) {
        let mut old = std::mem::take(&mut self.links);
        for peer in peers {
            let kept = old.remove(&peer.address).filter(|link| link.peer == peer);
            self.links.insert(peer.address, kept.unwrap_or_else(|| Link::new(peer, now)));
        }
    }

    /// Returns the probes that are due. `handshakes`: the peers that have had one since they were added.
    pub(crate) fn tick(&mut self, now: u64, handshakes: &BTreeSet<PublicKey>) -> Vec<(Ipv4Addr, Message)> {
        let neighbour_every = NEIGHBOUR_PROBE_EVERY.max(self.links.len() as u64 * PROBE_SPACING);
        let mut probes = Vec::new();
        for (address, link) in &mut self.links {
            let every = match link.peer.role {
                Role::Hub { .. } => {
                    link.follow_hub(now, &self.resolved);
                    link.endpoint.map(|_| HUB_PROBE_EVERY)
                }
                Role::Neighbour { .. } => {
                    link.follow_neighbour(now, handshakes.contains(&link.peer.key), neighbour_every);
                    matches!(link.direct, Direct::Used { .. }).then_some(neighbour_every)
                }
                Role::Node => {
                    if link.heard_at.take_if(|heard| now > *heard + NODE_RESET_AFTER).is_some() {
                        link.since = now;
                    }
                    None
                }
                Role::Person => None,
            };
            // Each tick until the first reply.
            let is_due = |every| link.heard_at.is_none() || link.probed_at.is_none_or(|probed| now >= probed + every);
            if every.is_some_and(is_due) {
                link.probed_at = Some(now);
                probes.push((*address, Message::Probe { hears: link.is_connected(now) }));
            }
        }
        self.reachable.clear();
        let served = self.links.values().filter(|link| match link.peer.role {
            Role::Node => link.is_connected(now),
            _ => link.peer.role == Role::Person,
        });
        for index in served.filter_map(|link| self.interface.range.index(link.peer.address)) {
            self.reachable.resize(self.reachable.len().max(index / 8 + 1), 0);
            self.reachable[index / 8] |= 1 << (index % 8);
        }
        probes
    }

    /// Returns the answer.
    pub(crate) fn receive(&mut self, now: u64, from: Ipv4Addr, message: Message) -> Option<Message> {
        let link = self.links.get_mut(&from)?;
        match message {
            Message::Probe { hears } => {
                if hears && link.peer.role == Role::Node {
                    link.heard_at = Some(now);
                }
                Some(Message::Reply { reachable: self.reachable.clone() })
            }
            Message::Reply { reachable } if link.is_hub() || matches!(link.direct, Direct::Used { .. }) => {
                let is_news = link.is_hub() && !link.is_connected(now);
                (link.heard_at, link.reachable) = (Some(now), reachable);
                is_news.then_some(Message::Probe { hears: true })
            }
            Message::Reply { .. } | Message::Register(_) => None,
        }
    }

    fn connected_hubs(&self, now: u64) -> impl Iterator<Item = &Link> {
        self.links.values().filter(move |link| link.is_hub() && link.is_connected(now))
    }

    /// The hub for all addresses that have no other path.
    pub(crate) fn hub(&self, now: u64) -> Option<Ipv4Addr> {
        self.connected_hubs(now).next().map(|link| link.peer.address)
    }

    pub(crate) fn has_all_hubs(&self, now: u64) -> bool {
        self.links.values().all(|link| !link.is_hub() || link.is_connected(now))
    }

    /// The endpoints with names of the hubs that are silent.
    pub(crate) fn names_to_resolve(&self, now: u64) -> Vec<String> {
        let silent = self.links.values().filter(|link| !link.is_connected(now));
        let endpoints = silent.flat_map(|link| match &link.peer.role {
            Role::Hub { endpoints } => endpoints.as_slice(),
            _ => &[],
        });
        endpoints.filter(|text| text.parse::<SocketAddr>().is_err()).cloned().collect()
    }

    /// Each peer, and whether it is connected.
    pub(crate) fn peers(&self, now: u64) -> impl Iterator<Item = (&Peer, bool)> {
        self.links.values().map(move |link| (&link.peer, link.is_connected(now)))
    }

    pub(crate) fn settings(&self, now: u64) -> BTreeMap<PublicKey, PeerSetting> {
        let mut settings = BTreeMap::new();
        let mut assigned = BTreeSet::from([self.interface.address]);
        for (address, link) in self.links.iter().filter(|(_, link)| link.direct != Direct::Suspended) {
            let waits = matches!(link.peer.role, Role::Neighbour { .. }) && link.direct == Direct::Trying;
            let allowed = if waits { Vec::new() } else { vec![Ipv4Net::from(*address)] };
            assigned.extend((!waits).then_some(*address));
            settings.insert(link.peer.key, PeerSetting { epoch: link.since, endpoint: link.endpoint, allowed });
        }
        let range = self.interface.range;
        let mut hubs: Vec<&Link> = self.connected_hubs(now).collect();
        if hubs.is_empty() {
            hubs.extend(self.links.values().find(|link| link.is_hub()));
        }
        for (position, hub) in hubs.iter().enumerate() {
            let Some(setting) = settings.get_mut(&hub.peer.key) else { continue };
            let bits = hub.reachable.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1));
            let reached = range.network().hosts().zip(bits.skip(1)).filter(|(_, is_set)| *is_set);
            let new: Vec<Ipv4Addr> =
                reached.map(|(address, _)| address).filter(|found| assigned.insert(*found)).collect();
            if position == 0 {
                setting.allowed.push(range.network());
            } else {
                setting.allowed.extend(new.into_iter().map(Ipv4Net::from));
            }
        }
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HUBS: [u8; 2] = [1, 2];
    const NODES: [u8; 3] = [3, 4, 5];

    fn address(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 9, 0, number)
    }

    fn endpoint(number: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, number], 7380))
    }

    /// Two hubs and three nodes, of which the first two are neighbours.
    struct World {
        all: BTreeMap<u8, Paths>,
        /// Pairs between which no packet passes, the lower number first.
        cut: BTreeSet<(u8, u8)>,
        now: u64,
    }

    impl World {
        fn new() -> Self {
            let paths = |own: u8| {
                let (range, is_hub) = ("10.9.0.0/24".parse().unwrap(), HUBS.contains(&own));
                let mut paths = Paths::new(Interface { range, address: address(own), port: 1, mtu: 1280, is_hub });
                let peers = (1..=5).filter(|other| *other != own).filter_map(|other| {
                    let role = match other {
                        1 | 2 => Role::Hub { endpoints: vec![endpoint(other).to_string()] },
                        _ if is_hub => Role::Node,
                        _ if own + other == 7 => Role::Neighbour { endpoint: endpoint(other) },
                        _ => return None,
                    };
                    Some(Peer { key: PublicKey([other; 32]), address: address(other), role })
                });
                paths.set_peers(peers.collect(), 0);
                (own, paths)
            };
            Self { all: (1..=5).map(paths).collect(), cut: BTreeSet::new(), now: 0 }
        }

        fn is_open(&self, one: u8, other: u8) -> bool {
            !self.cut.contains(&(one.min(other), one.max(other)))
        }

        /// The peer that has the longest prefix for an address.
        fn next_hop(&self, at: u8, to: u8) -> Option<u8> {
            let settings = self.all[&at].settings(self.now);
            let routes = settings.iter().flat_map(|(key, setting)| setting.allowed.iter().map(|net| (net, key.0[0])));
            routes.filter(|(net, _)| net.contains(&address(to))).max_by_key(|(net, _)| net.prefix_len()).map(|it| it.1)
        }

        /// The machines that a packet passes after its sender.
        fn route(&self, from: u8, to: u8) -> Option<Vec<u8>> {
            let mut passed = vec![from];
            while let Some(&at) = passed.last().filter(|at| **at != to && passed.len() < 4) {
                let next = self.next_hop(at, to).filter(|next| self.is_open(at, *next))?;
                passed.push(Some(next).filter(|next| self.next_hop(*next, from) == Some(at))?);
            }
            Some(passed.split_off(1)).filter(|passed| passed.last() == Some(&to))
        }

        fn run(&mut self, seconds: u64) {
            for _ in 0..seconds * 2 {
                self.now += 500;
                for own in 1..=5 {
                    let open = (1..=5).filter(|other| self.is_open(own, *other));
                    let handshakes = open.map(|other| PublicKey([other; 32])).collect();
                    for (to, probe) in self.all.get_mut(&own).unwrap().tick(self.now, &handshakes) {
                        self.deliver(own, to.octets()[3], &probe);
                    }
                }
            }
        }

        fn deliver(&mut self, from: u8, to: u8, message: &Message) {
            if self.route(from, to).is_some()
                && let Some(message) = Message::decode(&message.encode())
                && let Some(answer) = self.all.get_mut(&to).unwrap().receive(self.now, address(from), message)
            {
                self.deliver(to, from, &answer);
            }
        }
    }

    #[test]
    fn nodes_with_a_common_hub_reach_each_other_after_any_change_of_links() {
        let links: Vec<(u8, u8)> = HUBS.iter().flat_map(|hub| NODES.map(|node| (*hub, node))).chain([(3, 4)]).collect();
        let mut world = World::new();
        // A step of 37 visits all subsets, and changes several links each time.
        for subset in (0..128).map(|step| step * 37 % 128) {
            world.cut = links.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1).map(|it| *it.1).collect();
            world.run(9);
            for (from, to) in [(3, 4), (4, 3), (3, 5), (5, 3), (4, 5), (5, 4)] {
                let hub = HUBS.into_iter().find(|hub| world.is_open(*hub, from) && world.is_open(*hub, to));
                let is_direct = from + to == 7 && world.is_open(3, 4);
                let expected = if is_direct { Some(vec![to]) } else { hub.map(|hub| vec![hub, to]) };
                assert_eq!(world.route(from, to), expected, "{from} to {to} without {:?}", world.cut);
            }
        }
    }

    #[test]
    fn a_silent_hub_is_tried_at_each_endpoint_and_its_name_is_resolved_again() {
        let mut paths = World::new().all.remove(&5).unwrap();
        let (key, name) = (PublicKey([1; 32]), "hub.example.org:7380".to_owned());
        let role = Role::Hub { endpoints: vec![name.clone(), endpoint(9).to_string()] };
        paths.set_peers(vec![Peer { key, address: address(1), role }], 0);
        let mut tried = |now, number| {
            assert_eq!(paths.names_to_resolve(now), std::slice::from_ref(&name));
            paths.resolved.insert(name.clone(), vec![endpoint(number)]);
            paths.tick(now, &BTreeSet::new());
            paths.settings(now)[&key].endpoint.unwrap()
        };
        assert_eq!([tried(0, 1), tried(1000, 1), tried(5000, 1), tried(10_000, 2)], [1, 1, 9, 2].map(endpoint));
    }

    #[test]
    fn a_neighbour_with_a_handshake_but_without_replies_is_left_to_the_hub() {
        let mut paths = World::new().all.remove(&3).unwrap();
        let key = PublicKey([4; 32]);
        for now in [0, 7000, 8000] {
            paths.tick(now, &[key].into());
            assert_eq!(paths.settings(now).contains_key(&key), now == 0);
        }
    }
}
