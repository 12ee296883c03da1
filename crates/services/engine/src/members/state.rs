//! Shares the state of a run between the tasks of its nodes: addresses, results and dependencies. Waits are on a predicate.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use muster_api::NodeFacts;
use muster_types::{GroupName, MachineId, NodeName, Phase};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::compile::{DesiredNode, Member, Members, NodeValues, OtherAddresses};
use crate::members::versions::{Follower, MemberVersions};

/// Whether the address of a node is known to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Address {
    Unknown,
    Known,
    /// It has an address and has reported its facts.
    Joined,
    /// It has an address, but will not report its facts in this run.
    Silent,
    /// It could not be created; the others continue without it.
    Dropped,
}

/// The current state of a node. The outcome of an interrupted run is built from these.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeRunState {
    pub(crate) phase: Option<Phase>,
    /// When this run started to process it.
    pub(crate) begun: Option<Instant>,
    pub(crate) machine: Option<MachineId>,
    pub(crate) addresses: Vec<IpAddr>,
}

/// Progress of a group.
#[derive(Debug, Clone, Default)]
struct Progress {
    unfinished: usize,
    /// Nodes that will not be ready in this run, with the reason.
    failed: Vec<(NodeName, String)>,
}

pub(crate) struct RunState {
    members: Mutex<Members>,
    standings: Mutex<BTreeMap<NodeName, NodeRunState>>,
    /// Nodes that are being removed. Followers keep them in their configuration until they have left.
    pub(crate) leaving: Mutex<BTreeMap<NodeName, Member>>,
    pub(crate) member_versions: watch::Sender<MemberVersions>,
    pub(crate) followers: BTreeMap<NodeName, watch::Sender<Follower>>,
    /// Nodes that may be in the configuration of others since earlier runs.
    pub(crate) members_before: BTreeSet<NodeName>,
    addresses: BTreeMap<NodeName, watch::Sender<Address>>,
    groups: BTreeMap<GroupName, watch::Sender<Progress>>,
    pub(crate) group_of: BTreeMap<NodeName, GroupName>,
    nodes_of: BTreeMap<GroupName, Vec<NodeName>>,
    /// The provider of each node that should exist.
    provider_of: BTreeMap<NodeName, String>,
    /// Whether all members are known to have the same provider.
    has_one_provider: bool,
    pub(crate) needs: BTreeMap<GroupName, BTreeSet<GroupName>>,
    /// Whether an address that others may use has changed.
    moved: AtomicBool,
    /// For each group, the groups for whose addresses its nodes wait.
    wants: Mutex<BTreeMap<GroupName, BTreeSet<GroupName>>>,
}

/// Why a node cannot start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Blocked {
    pub(crate) reason: String,
}

/// The state at the start of a run.
#[derive(Default)]
pub(crate) struct InitialState {
    /// The nodes that should exist, as known before the run.
    pub(crate) members: Members,
    /// Nodes whose machines will be removed, as they are in the configuration of others.
    pub(crate) leaving: BTreeMap<NodeName, Member>,
    /// Existing nodes whose configuration lists the members that have joined, each with the members that have not.
    pub(crate) followers: BTreeMap<NodeName, BTreeSet<NodeName>>,
}

fn address_of(member: Option<&Member>) -> Address {
    match member {
        Some(member) if member.addresses.is_empty() => Address::Unknown,
        Some(member) if member.facts.is_some() => Address::Joined,
        Some(_) => Address::Known,
        None => Address::Unknown,
    }
}

impl RunState {
    pub(crate) fn new(desired: &[DesiredNode], known: InitialState, moving: BTreeSet<NodeName>) -> Self {
        let InitialState { members, leaving, followers: there } = known;
        let mut followers = BTreeMap::new();
        let mut members_before: BTreeSet<NodeName> = leaving.keys().cloned().collect();
        let mut addresses = BTreeMap::new();
        let mut nodes_of: BTreeMap<GroupName, Vec<NodeName>> = BTreeMap::new();
        let mut needs: BTreeMap<GroupName, BTreeSet<GroupName>> = BTreeMap::new();
        for node in desired {
            let state = address_of(members.0.get(&node.name));
            if state == Address::Joined {
                members_before.insert(node.name.clone());
            }
            let follower = there.get(&node.name).map_or(Follower::Not, |left_out| Follower::At {
                version: 0,
                left_out: Arc::new(left_out.clone()),
                ready: false,
            });
            followers.insert(node.name.clone(), watch::Sender::new(follower));
            addresses.insert(node.name.clone(), watch::Sender::new(state));
            nodes_of.entry(node.group.clone()).or_default().push(node.name.clone());
            needs.entry(node.group.clone()).or_default().extend(node.needs.iter().cloned());
        }
        let has_one_provider = members.0.keys().all(|name| addresses.contains_key(name))
            && desired.windows(2).all(|pair| pair[0].provider == pair[1].provider);
        let progress = |unfinished| watch::Sender::new(Progress { unfinished, failed: Vec::new() });
        Self {
            members: Mutex::new(members),
            leaving: Mutex::new(leaving),
            member_versions: MemberVersions::of(moving),
            followers,
            members_before,
            standings: Mutex::default(),
            addresses,
            groups: nodes_of.iter().map(|(group, nodes)| (group.clone(), progress(nodes.len()))).collect(),
            nodes_of,
            group_of: desired.iter().map(|node| (node.name.clone(), node.group.clone())).collect(),
            provider_of: desired.iter().map(|node| (node.name.clone(), node.provider.clone())).collect(),
            has_one_provider,
            needs,
            moved: AtomicBool::new(false),
            wants: Mutex::default(),
        }
    }

    /// Whether the configuration of nodes may contain addresses that have changed since.
    pub(crate) fn has_moved(&self) -> bool {
        self.moved.load(Ordering::Relaxed)
    }

    /// Calls a pure function with the current members.
    pub(crate) fn with_members<T>(&self, read: impl FnOnce(&Members) -> T) -> T {
        read(&self.members.lock())
    }

    pub(crate) fn facts(&self, node: &NodeName) -> Option<NodeFacts> {
        self.with_members(|members| members.0.get(node).and_then(|member| member.facts.clone()))
    }

    /// The address at which peers reach a node, even if it is being removed.
    pub(crate) fn address_of(&self, node: &NodeName) -> Option<IpAddr> {
        let leaving = self.leaving.lock().get(node).cloned();
        let member = leaving.or_else(|| self.with_members(|members| members.0.get(node).cloned()))?;
        member.addresses.first().copied()
    }

    pub(crate) fn nodes_of(&self, group: &GroupName) -> &[NodeName] {
        self.nodes_of.get(group).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn provider_of(&self, node: &NodeName) -> Option<&str> {
        self.provider_of.get(node).map(String::as_str)
    }

    /// A node on another provider that has this address.
    pub(crate) fn same_address_elsewhere(&self, node: &NodeName, address: IpAddr) -> Option<NodeName> {
        if self.has_one_provider {
            return None;
        }
        let provider = self.provider_of(node);
        let is_twin = |other: &NodeName, member: &Member| {
            member.addresses.first() == Some(&address) && self.provider_of(other) != provider
        };
        self.with_members(|members| {
            members.0.iter().find(|(other, member)| is_twin(other, member)).map(|(other, _)| other.clone())
        })
    }

    pub(crate) fn update_node(&self, node: &NodeName, change: impl FnOnce(&mut NodeRunState)) {
        let mut standings = self.standings.lock();
        change(standings.entry(node.clone()).or_default());
    }

    pub(crate) fn standing(&self, node: &NodeName) -> NodeRunState {
        let standings = self.standings.lock();
        standings.get(node).cloned().unwrap_or_default()
    }

    pub(crate) fn set_address(&self, node: &NodeName, found: &[IpAddr], other: OtherAddresses) {
        let mut members = self.members.lock();
        let Some(member) = members.0.get(node) else { return };
        let is_other = member.addresses != found || member.values.addresses != other;
        if is_other && !member.addresses.is_empty() {
            self.moved.store(true, Ordering::Relaxed);
        }
        // Changing the members copies them.
        if is_other && let Some(member) = members.0.get_mut(node) {
            member.addresses = found.to_vec();
            member.values.addresses = other;
        }
        let state = address_of(members.0.get(node));
        drop(members);
        if let Some(address) = self.addresses.get(node) {
            address.send_replace(state);
        }
        if is_other && state == Address::Joined {
            self.change(node);
        }
    }

    /// Stores the facts that a node reports.
    pub(crate) fn set_facts(&self, node: &NodeName, facts: &NodeFacts) {
        let mut members = self.members.lock();
        let Some(member) = members.0.get(node) else { return };
        let is_other = member.facts.as_ref() != Some(facts);
        if is_other && let Some(member) = members.0.get_mut(node) {
            member.facts = Some(facts.clone());
        }
        drop(members);
        if let Some(address) = self.addresses.get(node) {
            address.send_replace(Address::Joined);
        }
        if is_other {
            self.change(node);
        }
    }

    /// Stores the values of a node. If one that others may have used changes, the run is planned again.
    pub(crate) fn set_values(&self, node: &NodeName, mut values: NodeValues) {
        let mut members = self.members.lock();
        // What the plan has decided holds for the whole run.
        values.surveyed =
            members.0.get(node).map(|member| std::sync::Arc::clone(&member.values.surveyed)).unwrap_or_default();
        values.addresses = members.0.get(node).map(|member| member.values.addresses).unwrap_or_default();
        // Changing the members copies them, and most nodes have no values.
        let Some(before) = members.0.get(node).map(|member| &member.values).filter(|before| **before != values) else {
            return;
        };
        if before.known.iter().any(|(key, value)| values.known.get(key) != Some(value)) {
            self.moved.store(true, Ordering::Relaxed);
        }
        members.0.entry(node.clone()).and_modify(|member| member.values = values);
    }

    /// Whether the machine of any node has this value, even one that is about to be removed.
    pub(crate) fn any_has(&self, key: &str) -> bool {
        let has = |member: &Member| member.values.known.contains_key(key);
        let is_on_leaving = self.leaving.lock().values().any(has);
        is_on_leaving || self.with_members(|members| members.0.values().any(has))
    }

    /// The node's machine was removed and will be replaced.
    pub(crate) fn forget_address(&self, node: &NodeName) {
        let has_one = |state: &Address| matches!(state, Address::Known | Address::Joined | Address::Silent);
        let Some(address) = self.addresses.get(node).filter(|address| has_one(&address.borrow())) else {
            return;
        };
        self.moved.store(true, Ordering::Relaxed);
        if let Some(member) = self.members.lock().0.get_mut(node) {
            member.addresses.clear();
            member.facts = None;
            member.values.known.clear();
        }
        address.send_replace(Address::Unknown);
        self.change(node);
    }

    /// Removes a node without an address from the members. Returns false if it has one, and is kept.
    pub(crate) fn drop_member(&self, node: &NodeName) -> bool {
        let Some(address) = self.addresses.get(node) else { return false };
        let state = *address.borrow();
        if state == Address::Known {
            address.send_replace(Address::Silent);
        }
        if state != Address::Unknown {
            return false;
        }
        self.members.lock().0.remove(node);
        address.send_replace(Address::Dropped);
        true
    }

    /// A node is finished in this run; `Err` is the reason why it is not ready.
    pub(crate) fn end(&self, node: &NodeName, result: Result<(), String>) {
        if let Err(reason) = &result {
            self.stop_following(node, reason);
        }
        let Some(group) = self.group_of.get(node).and_then(|group| self.groups.get(group)) else { return };
        group.send_modify(|progress| {
            assert!(progress.unfinished > 0, "a node finishes once");
            progress.unfinished -= 1;
            if let Err(reason) = result {
                progress.failed.push((node.clone(), reason));
            }
        });
    }

    /// A node that became ready in this run has failed.
    pub(crate) fn end_late(&self, node: &NodeName, reason: &str) {
        self.stop_following(node, reason);
        if let Some(group) = self.group_of.get(node).and_then(|group| self.groups.get(group)) {
            group.send_modify(|progress| progress.failed.push((node.clone(), reason.to_owned())));
        }
    }

    /// Returns when all nodes of these groups are ready, or as soon as one has failed.
    pub(crate) async fn ready(&self, needs: &[GroupName]) -> Result<(), Blocked> {
        for need in needs {
            // A group without nodes counts as ready.
            let Some(group) = self.groups.get(need) else { continue };
            let mut progress = group.subscribe();
            let done = progress.wait_for(|progress| progress.unfinished == 0 || !progress.failed.is_empty()).await;
            // The sender belongs to `self`, so it is never closed here.
            let Ok(done) = done else { continue };
            if let Some((node, reason)) = done.failed.first() {
                return Err(Blocked {
                    reason: format!("it needs group {need}, of which {node} is not ready: {reason}"),
                });
            }
        }
        Ok(())
    }

    /// Groups of `needs` that are not ready yet.
    pub(crate) fn unready<'a>(&self, needs: &'a [GroupName]) -> Vec<&'a GroupName> {
        needs.iter().filter(|need| self.groups.get(need).is_some_and(|group| group.borrow().unfinished > 0)).collect()
    }

    /// Fails if some of these addresses will never be known. Called right after rendering has requested them: a node that was
    /// dropped is no longer among the members, so only a template that names it explicitly still requests it.
    pub(crate) fn check_wanted(&self, wanted: &BTreeSet<NodeName>) -> Result<(), Blocked> {
        for name in wanted {
            let reason = match self.address(name) {
                Some(Address::Unknown | Address::Known) => continue,
                Some(Address::Joined) => format!("its configuration waits for facts or published values of {name}"),
                Some(Address::Silent) => format!("its configuration needs {name}, which did not join"),
                Some(Address::Dropped) => format!("its configuration needs {name}, which could not be created"),
                None => format!("its configuration needs {name}, which is not in the file"),
            };
            return Err(Blocked { reason });
        }
        Ok(())
    }

    /// Returns when more is known of these nodes: the address of one that had none, or the facts of one that had an address;
    /// or when that will not happen in this run. The error says why it can never happen.
    pub(crate) async fn addresses(&self, node: &NodeName, wanted: &BTreeSet<NodeName>) -> Result<(), Blocked> {
        for name in wanted {
            let Some(address) = self.addresses.get(name) else { continue };
            let now = *address.borrow();
            if now == Address::Unknown {
                self.check_wait(node, name)?;
            }
            if matches!(now, Address::Unknown | Address::Known) {
                // An error would mean that the sender was dropped, but it belongs to `self`.
                drop(address.subscribe().wait_for(|address| *address != now).await);
            }
        }
        Ok(())
    }

    fn address(&self, node: &NodeName) -> Option<Address> {
        self.addresses.get(node).map(|address| *address.borrow())
    }

    /// Records that `node` waits for the address of `wanted`. Fails if `wanted` in turn waits until `node` is ready.
    fn check_wait(&self, node: &NodeName, wanted: &NodeName) -> Result<(), Blocked> {
        let (Some(own), Some(other)) = (self.group_of.get(node), self.group_of.get(wanted)) else { return Ok(()) };
        let mut wants = self.wants.lock();
        if let Some(path) = self.path(&wants, other, own) {
            let path: Vec<String> = path.iter().map(ToString::to_string).collect();
            let reason = format!(
                "its configuration needs the address of {wanted}, which starts only after group {own} is ready ({})",
                path.join(" needs ")
            );
            return Err(Blocked { reason });
        }
        wants.entry(own.clone()).or_default().insert(other.clone());
        Ok(())
    }

    /// The chain of dependencies by which a node of `from` cannot start until group `to` is ready.
    fn path(
        &self,
        wants: &BTreeMap<GroupName, BTreeSet<GroupName>>,
        from: &GroupName,
        to: &GroupName,
    ) -> Option<Vec<GroupName>> {
        let mut seen = BTreeSet::from([from]);
        let mut ways = vec![vec![from]];
        while let Some(way) = ways.pop() {
            let starting = way.last().copied()?;
            for need in self.needs.get(starting).into_iter().flatten() {
                let is_ready = self.groups.get(need).is_none_or(|group| group.borrow().unfinished == 0);
                if is_ready {
                    continue;
                }
                let mut longer = way.clone();
                longer.push(need);
                if need == to {
                    return Some(longer.into_iter().cloned().collect());
                }
                // A group that is not ready waits for its own start, and for that of groups whose addresses it needs.
                let next = wants.get(need).into_iter().flatten().filter(|group| self.starts(group));
                for group in std::iter::once(need).chain(next) {
                    if seen.insert(group) {
                        let mut further = longer.clone();
                        if group != need {
                            further.push(group);
                        }
                        ways.push(further);
                    }
                }
            }
        }
        None
    }

    /// Whether a node of the group has no address yet.
    fn starts(&self, group: &GroupName) -> bool {
        self.nodes_of(group).iter().any(|node| self.address(node) == Some(Address::Unknown))
    }
}
