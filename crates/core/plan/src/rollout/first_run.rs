//! Lets one existing host get its first document before the others.
//!
//! The first host is the one that asks first. It then has all that it needs of other nodes, so it waits for none of those
//! that wait for it. Only its log-in gates them, since it may need them to become healthy.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use muster_types::{GroupName, NodeName};

use super::{Event, Order, Orders};

#[derive(Debug, Default)]
pub(super) struct FirstRun {
    /// The hosts that wait, or have a trial.
    hosts: BTreeMap<NodeName, Host>,
    groups: BTreeMap<GroupName, Group>,
    /// Whether the first host of some group is confirmed.
    is_confirmed: bool,
    /// The first host of the whole cluster, if it has locked the owner out.
    failed: Option<NodeName>,
}

#[derive(Debug)]
struct Host {
    group: GroupName,
    can_log_in: bool,
}

#[derive(Debug, Default)]
struct Group {
    /// Its first host, until that is checked.
    first: Option<NodeName>,
    is_confirmed: bool,
    failed: Option<NodeName>,
    waiting: VecDeque<NodeName>,
    applying: BTreeSet<NodeName>,
}

impl FirstRun {
    pub(super) fn has(&self, node: &NodeName) -> bool {
        self.hosts.contains_key(node)
    }

    pub(super) fn add(&mut self, node: &NodeName, group: &GroupName, can_log_in: bool, needs_others: bool) -> Orders {
        self.hosts.insert(node.clone(), Host { group: group.clone(), can_log_in });
        let state = self.groups.entry(group.clone()).or_default();
        // A host that has its turn keeps it for another attempt.
        if needs_others || state.applying.contains(node) {
            state.applying.insert(node.clone());
            return vec![(node.clone(), Order::Apply)];
        }
        state.waiting.push_back(node.clone());
        self.advance()
    }

    pub(super) fn handle(&mut self, node: &NodeName, event: Event) -> Orders {
        let Some(host) = self.hosts.get(node) else { return Vec::new() };
        let group = self.groups.entry(host.group.clone()).or_default();
        let is_first = group.first.as_ref() == Some(node);
        let own = match event {
            Event::Applied => return vec![(node.clone(), Order::Confirm { logs_in: host.can_log_in })],
            Event::Confirmed if is_first => {
                group.is_confirmed = true;
                self.is_confirmed = true;
                None
            }
            Event::Confirmed => Some(Order::Check { is_watched: false }),
            Event::LockedOut => {
                if is_first && !group.is_confirmed {
                    group.failed = group.first.take();
                    self.failed = group.failed.clone().filter(|_| !self.is_confirmed);
                }
                Some(Order::Revert)
            }
            Event::Ended => {
                group.first.take_if(|first| first == node);
                group.waiting.retain(|other| other != node);
                None
            }
            _ => return Vec::new(),
        };

        group.applying.remove(node);
        self.hosts.remove(node);
        own.map(|order| (node.clone(), order)).into_iter().chain(self.advance()).collect()
    }

    fn advance(&mut self) -> Orders {
        let mut orders = Vec::new();
        let mut has_room = self.is_confirmed || self.groups.values().all(|group| group.first.is_none());
        for group in self.groups.values_mut() {
            if let Some(failed) = group.failed.as_ref().or(self.failed.as_ref()) {
                for node in group.waiting.drain(..) {
                    self.hosts.remove(&node);
                    orders.push((node, Order::Hold(failed.clone())));
                }
            } else if group.is_confirmed {
                group.applying.extend(group.waiting.iter().cloned());
                orders.extend(group.waiting.drain(..).map(|node| (node, Order::Apply)));

                // The time for its health checks must not run while the hosts that it has delayed install their software.
                let first = group.first.take_if(|_| group.applying.is_empty());
                orders.extend(first.map(|node| (node, Order::Check { is_watched: false })));
            } else if has_room
                && group.first.is_none()
                && let Some(node) = group.waiting.pop_front()
            {
                has_room = self.is_confirmed;
                group.first = Some(node.clone());
                group.applying.insert(node.clone());
                orders.push((node, Order::Apply));
            }
        }
        orders
    }
}
