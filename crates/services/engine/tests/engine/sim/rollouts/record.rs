//! Records what a user and the nodes have seen of one run. The laws are checked against nothing else.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use muster_engine::Exit;
use muster_plan::Plan;
use muster_types::NodeName;
use tokio::time::Instant;

use super::file::{File, Group, access_of, content_of};
use super::script::Event;
use crate::support::system::{Cause, Change, System};

pub(super) struct Run {
    pub(super) events: Vec<Event>,
    pub(super) began_at: Instant,
    /// The file of the last approved plan, which is an earlier one if this run has none.
    pub(super) file: File,
    /// `None` if the process died before the approval.
    pub(super) plan: Option<Plan>,
    pub(super) approved_at: Instant,
    /// `None` if the process was killed or interrupted.
    pub(super) exit: Option<Exit>,
    /// Whether the run has reported that its rollout has stopped.
    pub(super) has_stopped: bool,
    /// The reasons and warnings that the run has reported. They are only shown.
    pub(super) messages: Vec<String>,
    pub(super) nodes: BTreeMap<NodeName, Node>,
}

/// One node from the start of a run to the start of the next.
pub(super) struct Node {
    pub(super) before: Arc<System>,
    pub(super) changes: Vec<Change>,
    pub(super) contact: Contact,
    /// Whether it has answered all questions of the plan.
    pub(super) was_asked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    Good,
    LostMessages,
    Off,
}

impl Run {
    /// Whether the timers of all nodes have expired afterwards.
    pub(super) fn has_settled(&self) -> bool {
        !self.events.contains(&Event::NoPause)
    }

    /// The batches that the plan shows for a group.
    pub(super) fn batches(&self, group: Group) -> &[Vec<NodeName>] {
        let mut all = self.plan.iter().flat_map(Plan::rollouts).map(|rollout| rollout.batches.as_slice());
        all.find(|batches| Group::of(&batches[0][0]) == group).unwrap_or_default()
    }

    pub(super) fn nodes_of(&self, group: Group) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(move |node| node.group() == group)
    }
}

impl Node {
    pub(super) fn name(&self) -> &NodeName {
        &self.before.node
    }

    pub(super) fn group(&self) -> Group {
        Group::of(self.name())
    }

    pub(super) fn after(&self) -> &System {
        self.changes.last().map_or(&self.before, |change| &change.after)
    }

    pub(super) fn just_before(&self, time: Instant) -> &System {
        self.changes.iter().rfind(|change| change.at < time).map_or(&self.before, |change| &change.after)
    }

    /// Each change, with what the node had before it.
    pub(super) fn transitions(&self) -> impl Iterator<Item = (&Arc<System>, &Change)> {
        std::iter::once(&self.before).chain(self.changes.iter().map(|change| &change.after)).zip(&self.changes)
    }

    pub(super) fn first(&self, cause: Cause) -> Option<&Change> {
        self.changes.iter().find(|change| change.cause == cause)
    }

    /// Rollouts promise nothing about the settings of a node that fails already, or that the plan could not ask.
    pub(super) fn is_guarded(&self) -> bool {
        self.was_asked && self.before.works()
    }

    /// The change by which the run's document has made a guarded node fail.
    pub(super) fn breakage(&self) -> Option<&Change> {
        self.first(Cause::Document).filter(|change| self.is_guarded() && !change.after.works())
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "up with {:?}", self.events)?;
        if let Some(plan) = &self.plan {
            for action in plan.actions() {
                let verb = action.verb.as_str();
                writeln!(f, "  plan: {verb} {} {:?}: {}", action.node, action.steps, action.reason)?;
            }
            plan.rollouts().iter().try_for_each(|rollout| writeln!(f, "  plan: {rollout}"))?;
        }

        let mut changes: Vec<&Change> = self.nodes.values().flat_map(|node| &node.changes).collect();
        changes.sort_by_key(|change| change.at);
        for Change { at, cause, after, .. } in changes {
            let seconds = (*at - self.began_at).as_secs_f32();
            let content: Vec<String> = content_of(after).into_values().collect();
            writeln!(f, "  {seconds:7.2} {} {cause:?}: {content:?} {:?}", after.node, access_of(after))?;
        }

        for node in self.nodes.values().filter(|node| node.contact != Contact::Good) {
            writeln!(f, "  {}: {:?}; asked by the plan: {}", node.name(), node.contact, node.was_asked)?;
        }
        self.messages.iter().try_for_each(|message| writeln!(f, "  {message}"))?;
        writeln!(f, "  exit: {:?}", self.exit)
    }
}
