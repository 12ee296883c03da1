//! Tracks changes of the member list in a run, so that nodes whose configuration lists other nodes are reconfigured. Changes
//! that occur together are applied at once. A node waits until the nodes that it depends on have it in their configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use muster_types::{GroupName, NodeName};
use tokio::sync::watch;

use crate::compile::Members;
use crate::members::state::RunState;

/// A version of the member list: the number of changes so far.
pub(crate) type Version = u64;

/// The changes of members so far, and the nodes that may still change.
#[derive(Debug, Default)]
pub(crate) struct MemberVersions {
    version: Version,
    /// The version at which each node last changed.
    changed: BTreeMap<NodeName, Version>,
    /// Nodes that may still change.
    moving: BTreeSet<NodeName>,
    /// Those of them that are about to join.
    coming: BTreeSet<NodeName>,
}

/// Which members are in the configuration of a node.
#[derive(Debug, Clone, Default)]
pub(crate) enum Follower {
    /// Its configuration does not list members.
    #[default]
    Not,
    /// Its configuration has the members of this version, without those that had not joined (`left_out`). If it is not
    /// `ready`, it is updated only when it is configured itself.
    At {
        version: Version,
        left_out: Arc<BTreeSet<NodeName>>,
        ready: bool,
    },
    Failed {
        reason: String,
        left_out: Arc<BTreeSet<NodeName>>,
    },
}

/// A node that could not be reconfigured for a change of members.
#[derive(Debug)]
pub(crate) struct FollowerFailed {
    pub(crate) follower: NodeName,
    pub(crate) reason: String,
}

impl Follower {
    fn left_out(&self) -> Arc<BTreeSet<NodeName>> {
        match self {
            Self::Not => Arc::default(),
            Self::At { left_out, .. } | Self::Failed { left_out, .. } => Arc::clone(left_out),
        }
    }

    /// Whether there is no need to wait for it any longer to reach this version.
    fn is_past(&self, wanted: Version) -> bool {
        match self {
            Self::Not | Self::Failed { .. } => true,
            Self::At { version, .. } => *version >= wanted,
        }
    }

    fn is_ready(&self) -> bool {
        matches!(self, Self::At { ready: true, .. })
    }
}

impl RunState {
    pub(crate) fn version(&self) -> Version {
        self.member_versions.borrow().version
    }

    /// Calls a pure function with the members as followers see them, including those that are being removed. `None` if there
    /// are none of these.
    pub(crate) fn with_leaving<T>(&self, read: impl Fn(&Members) -> T) -> Option<T> {
        let leaving = self.leaving.lock();
        if leaving.is_empty() {
            return None;
        }
        let mut all = self.with_members(Members::clone);
        all.0.extend(leaving.iter().map(|(name, member)| (name.clone(), member.clone())));
        Some(read(&all))
    }

    /// Whether any node may still change the members.
    pub(crate) fn is_moving(&self) -> bool {
        !self.member_versions.borrow().moving.is_empty()
    }

    /// A node is about to join, so followers may wait briefly for it.
    pub(crate) fn coming(&self, node: &NodeName) {
        self.member_versions.send_if_modified(|member_versions| {
            member_versions.moving.contains(node) && member_versions.coming.insert(node.clone())
        });
    }

    pub(crate) fn arrived(&self, node: &NodeName) {
        self.member_versions.send_if_modified(|member_versions| member_versions.coming.remove(node));
    }

    /// The node will not change the member list any more in this run.
    pub(crate) fn settle(&self, node: &NodeName) {
        self.member_versions.send_if_modified(|member_versions| {
            member_versions.moving.remove(node) | member_versions.coming.remove(node)
        });
    }

    /// The node's entry in the configuration of others has changed.
    pub(crate) fn change(&self, node: &NodeName) {
        self.member_versions.send_modify(|member_versions| {
            member_versions.version += 1;
            member_versions.changed.insert(node.clone(), member_versions.version);
        });
    }

    /// Removes the node from the members that followers see.
    pub(crate) fn leave(&self, node: &NodeName) {
        let was = self.leaving.lock().remove(node);
        if was.is_some() {
            self.change(node);
        }
    }

    /// Whether followers still see a node whose machine will be removed.
    pub(crate) fn is_leaving(&self, node: &NodeName) -> bool {
        self.leaving.lock().contains_key(node)
    }

    /// Returns true when the members have changed since `seen`, and false when they will not change any more.
    pub(crate) async fn wait_for_change(&self, seen: Version) -> bool {
        let mut member_versions = self.member_versions.subscribe();
        let end = member_versions
            .wait_for(|member_versions| member_versions.version > seen || member_versions.moving.is_empty())
            .await;
        // The sender belongs to `self`, so it is never closed here.
        end.is_ok_and(|member_versions| member_versions.version > seen)
    }

    /// Nodes of the same group with a lower number that are not ready yet, and have not failed.
    pub(crate) fn ahead_of(&self, node: &NodeName) -> BTreeSet<NodeName> {
        let is_ahead = |other: &&NodeName| {
            (other.index(), *other) < (node.index(), node) && self.group_of.get(*other) == self.group_of.get(node)
        };
        self.member_versions.borrow().moving.iter().filter(is_ahead).cloned().collect()
    }

    /// Returns when all these nodes are ready or have failed.
    pub(crate) async fn settled(&self, nodes: &BTreeSet<NodeName>) {
        // The sender belongs to `self`, so it is never closed here.
        drop(
            self.member_versions
                .subscribe()
                .wait_for(|member_versions| member_versions.moving.is_disjoint(nodes))
                .await,
        );
    }

    /// Returns when no node is about to join, or after this time.
    pub(crate) async fn gather(&self, limit: Duration) {
        let mut member_versions = self.member_versions.subscribe();
        drop(
            tokio::time::timeout(limit, member_versions.wait_for(|member_versions| member_versions.coming.is_empty()))
                .await,
        );
    }

    /// The version of the member list in the node's configuration, if it lists members.
    pub(crate) fn follows_at(&self, node: &NodeName) -> Option<Version> {
        match &*self.followers.get(node)?.borrow() {
            Follower::At { version, .. } => Some(*version),
            Follower::Not | Follower::Failed { .. } => None,
        }
    }

    pub(crate) fn mark_applied(&self, node: &NodeName, version: Version, left_out: BTreeSet<NodeName>) {
        if let Some(follower) = self.followers.get(node) {
            let left_out = Arc::new(left_out);
            follower.send_modify(|state| *state = Follower::At { version, left_out, ready: state.is_ready() });
        }
    }

    /// From now on the node is reconfigured whenever members change.
    pub(crate) fn follow(&self, node: &NodeName) {
        if let Some(follower) = self.followers.get(node) {
            follower.send_if_modified(|state| match state {
                Follower::At { ready, .. } => !std::mem::replace(ready, true),
                Follower::Not | Follower::Failed { .. } => false,
            });
        }
    }

    /// The node is no longer reconfigured, and others do not wait for it any longer.
    pub(crate) fn stop_following(&self, node: &NodeName, reason: &str) {
        let Some(follower) = self.followers.get(node) else { return };
        follower.send_if_modified(|follower| {
            let follows = matches!(follower, Follower::At { .. });
            if follows {
                *follower = Follower::Failed { reason: reason.to_owned(), left_out: follower.left_out() };
            }
            follows
        });
    }

    /// Nodes that this node depends on, directly or indirectly, and whose configuration does not list it yet.
    pub(crate) fn not_listing(&self, node: &NodeName) -> BTreeSet<NodeName> {
        let wanted = self.changed(node);
        let waits = self.needed_followers(node).filter(|(_, follower)| {
            let follower = follower.borrow();
            self.concerns(node, &follower) && !follower.is_past(wanted)
        });
        waits.map(|(name, _)| name.clone()).collect()
    }

    /// Returns when the configuration of all of them lists the node.
    pub(crate) async fn wait_until_listed(&self, node: &NodeName) -> Result<(), FollowerFailed> {
        let wanted = self.changed(node);
        for (name, follower) in self.needed_followers(node) {
            let mut follower = follower.subscribe();
            let past = follower.wait_for(|state| !self.concerns(node, state) || state.is_past(wanted)).await;
            // The sender belongs to `self`, so it is never closed here.
            let Ok(past) = past else { continue };
            if let (Follower::Failed { reason, .. }, true) = (&*past, self.concerns(node, &past)) {
                return Err(FollowerFailed { follower: name.clone(), reason: reason.clone() });
            }
        }
        Ok(())
    }

    /// Returns when no follower's configuration lists the node any more. A node that will return does not wait for followers
    /// that are not ready yet, since they may be waiting for it.
    pub(crate) async fn left(&self, node: &NodeName, returns: bool) -> Result<(), FollowerFailed> {
        let wanted = self.changed(node);
        if wanted == 0 {
            return Ok(());
        }
        for (name, follower) in self.followers.iter().filter(|(name, _)| *name != node) {
            let mut follower = follower.subscribe();
            // The sender belongs to `self`, so it is never closed here.
            let done = |state: &Follower| state.is_past(wanted) || (returns && !state.is_ready());
            let Ok(past) = follower.wait_for(done).await else { continue };
            if let Follower::Failed { reason, .. } = &*past {
                return Err(FollowerFailed { follower: name.clone(), reason: reason.clone() });
            }
        }
        Ok(())
    }

    fn changed(&self, node: &NodeName) -> Version {
        self.member_versions.borrow().changed.get(node).copied().unwrap_or_default()
    }

    /// Whether the follower's configuration lists the node, or will: it was left out so far, or was a member before the run.
    fn concerns(&self, node: &NodeName, follower: &Follower) -> bool {
        self.members_before.contains(node) || follower.left_out().contains(node)
    }

    fn needed_followers(&self, node: &NodeName) -> impl Iterator<Item = (&NodeName, &watch::Sender<Follower>)> {
        let groups = self.group_of.get(node).map(|group| self.all_needs(group)).unwrap_or_default();
        let needed = groups.into_iter().flat_map(|group| self.nodes_of(&group));
        needed.filter(move |name| *name != node).filter_map(|name| self.followers.get_key_value(name))
    }

    /// The direct and indirect needs of a group.
    fn all_needs(&self, group: &GroupName) -> BTreeSet<GroupName> {
        let mut all = BTreeSet::new();
        let mut open = vec![group];
        while let Some(next) = open.pop() {
            for need in self.needs.get(next).into_iter().flatten() {
                if all.insert(need.clone()) {
                    open.push(need);
                }
            }
        }
        all
    }
}

impl MemberVersions {
    pub(crate) fn of(moving: BTreeSet<NodeName>) -> watch::Sender<Self> {
        watch::Sender::new(Self { moving, ..Self::default() })
    }
}
