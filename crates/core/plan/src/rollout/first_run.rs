//! Lets one existing host get its first document before the others.
//!
//! The first host is the one that asks first. It then has all that it needs of other nodes, so it waits for none of those
//! that wait for it. Only its log-in gates them, since it may need them to become healthy. A host that proves nothing,
//! because its steps fail or stall, leaves its place to the next one.

use std::collections::BTreeMap;

use muster_types::{GroupName, NodeName};

use super::{Event, Order, Orders};

#[derive(Debug, Default)]
pub(super) struct FirstRun {
    /// The hosts that wait, or have a trial.
    hosts: BTreeMap<NodeName, Host>,
    waiting: Vec<NodeName>,
    /// The first hosts that are confirmed, and wait for their checks.
    unchecked: Vec<NodeName>,
    groups: BTreeMap<GroupName, Evidence>,
    cluster: Evidence,
}

#[derive(Debug)]
struct Host {
    group: GroupName,
    can_log_in: bool,
    state: State,
    /// It has begun while the others had to wait.
    is_first: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Applying,
    Stalled,
}

/// What the hosts of a group, or those of the whole cluster, have shown so far.
#[derive(Debug, Default)]
struct Evidence {
    /// Set if a complete document is confirmed: whether with a log-in.
    confirmed: Option<bool>,
    /// A host that has locked the owner out before that.
    locked_out: Option<NodeName>,
    /// The number of hosts whose steps have not completed.
    incomplete: usize,
}

impl Evidence {
    /// A confirmation without a log-in says nothing about a host that has a log-in to lose.
    fn covers(&self, host: &Host) -> bool {
        self.confirmed >= Some(host.can_log_in)
    }

    /// More hosts go first together after several failures, or a file that fails everywhere would take them one by one.
    fn has_room(&self, first_hosts: usize) -> bool {
        first_hosts < self.incomplete.max(1)
    }

    fn note(&mut self, node: &NodeName, host: &Host, event: Event) {
        match event {
            Event::Confirmed => self.confirmed = self.confirmed.max(Some(host.can_log_in)),
            Event::Incomplete => self.incomplete += 1,
            Event::LockedOut if !self.covers(host) && self.locked_out.is_none() => self.locked_out = Some(node.clone()),
            _ => {}
        }
    }
}

impl FirstRun {
    pub(super) fn has(&self, node: &NodeName) -> bool {
        self.hosts.contains_key(node)
    }

    pub(super) fn add(&mut self, node: &NodeName, group: &GroupName, can_log_in: bool, needs_others: bool) -> Orders {
        // A host that has its turn keeps it for another attempt.
        let earlier = self.hosts.remove(node).filter(|host| host.state != State::Waiting);
        let state = if needs_others || earlier.is_some() { State::Applying } else { State::Waiting };
        let is_first = earlier.is_some_and(|host| host.is_first);
        self.hosts.insert(node.clone(), Host { group: group.clone(), can_log_in, state, is_first });
        if state == State::Applying {
            return vec![(node.clone(), Order::Apply)];
        }
        self.waiting.push(node.clone());
        self.advance()
    }

    pub(super) fn handle(&mut self, node: &NodeName, event: Event) -> Orders {
        let Some(host) = self.hosts.get_mut(node) else { return Vec::new() };
        let own = match event {
            Event::Applied => return vec![(node.clone(), Order::Confirm { logs_in: host.can_log_in })],
            Event::Stalled => {
                host.state = State::Stalled;
                return self.advance();
            }
            Event::Confirmed if host.is_first => {
                self.unchecked.push(node.clone());
                None
            }
            Event::Confirmed => Some(Order::Check { is_watched: false }),
            Event::LockedOut => Some(Order::Revert),
            Event::Incomplete | Event::Ended => None,
            _ => return Vec::new(),
        };

        self.groups.entry(host.group.clone()).or_default().note(node, host, event);
        self.cluster.note(node, host, event);
        self.hosts.remove(node);
        self.waiting.retain(|other| other != node);
        own.map(|order| (node.clone(), order)).into_iter().chain(self.advance()).collect()
    }

    fn advance(&mut self) -> Orders {
        let mut orders = self.admit();
        // The time for their health checks must not run while the hosts that they have delayed install their software.
        if self.hosts.values().all(|host| host.state == State::Stalled) {
            orders.extend(self.unchecked.drain(..).map(|node| (node, Order::Check { is_watched: false })));
        }
        orders
    }

    fn admit(&mut self) -> Orders {
        let mut first_hosts = self.count(|host| host.is_first && host.state == State::Applying);
        let mut all_first_hosts: usize = first_hosts.values().sum();
        let stalled = self.count(|host| host.state == State::Stalled);
        let mut waiting = std::mem::take(&mut self.waiting);
        // A stalled step may wait for any group, so the groups take turns.
        waiting.sort_by_key(|node| (!self.hosts[node].can_log_in, stalled.get(&self.hosts[node].group).copied()));

        let mut orders = Vec::new();
        for node in waiting {
            let Some(host) = self.hosts.get_mut(&node) else { continue };
            let group = self.groups.entry(host.group.clone()).or_default();
            if let Some(failed) = group.locked_out.as_ref().or(self.cluster.locked_out.as_ref()) {
                self.hosts.remove(&node);
                orders.push((node, Order::Hold(failed.clone())));
                continue;
            }

            if !group.covers(host) {
                let of_group = first_hosts.entry(host.group.clone()).or_default();
                let cluster_admits = self.cluster.covers(host) || self.cluster.has_room(all_first_hosts);
                if !cluster_admits || !group.has_room(*of_group) {
                    self.waiting.push(node);
                    continue;
                }
                *of_group += 1;
                all_first_hosts += 1;
                host.is_first = true;
            }
            host.state = State::Applying;
            orders.push((node, Order::Apply));
        }
        orders
    }

    /// The number of such hosts in each group.
    fn count(&self, is_such: impl Fn(&Host) -> bool) -> BTreeMap<GroupName, usize> {
        let mut counts = BTreeMap::new();
        for host in self.hosts.values().filter(|host| is_such(host)) {
            *counts.entry(host.group.clone()).or_default() += 1;
        }
        counts
    }
}
