//! Holds the state of a rollout over all rounds of a run, and answers each event with the next orders.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{GroupName, NodeName};

use super::first_run::FirstRun;
use super::reverts::Reverts;
use super::{ChangedNode, Event, Failure, Order, Orders, Role, Rules, Stage};
use crate::{Action, Verb};

#[derive(Debug, Default)]
pub struct Rollout {
    rules: Rules,
    /// The nodes with an edit.
    nodes: BTreeMap<NodeName, Node>,
    groups: BTreeMap<GroupName, Group>,
    /// The groups of all nodes of the round.
    group_of: BTreeMap<NodeName, GroupName>,
    stage: Stage,
    stopped_at: Option<NodeName>,
    /// Whether some log-in has failed without the edit.
    has_failing_login: bool,
    first_run: FirstRun,
    reverts: Reverts,
}

#[derive(Debug, Default)]
struct Node {
    /// Whether the plan has given it a batch.
    has_batch: bool,
    /// The number of its batch in this round, from zero.
    batch: usize,
    progress: Progress,
    /// Whether a new log-in works without the edit, if that is known.
    can_log_in: Option<bool>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Progress {
    #[default]
    Due,
    /// It reverts, to find out whether the edit is why a log-in has failed.
    InDoubt,
    Failed,
    Passed,
    /// A rollback goes on without it. `has_passed`: it has failed only in the final check.
    Skipped {
        has_passed: bool,
    },
}

#[derive(Debug, Default)]
struct Group {
    round: Round,
    is_watched: bool,
    /// The first node that was confirmed with a log-in.
    logged_in: Option<NodeName>,
}

/// The state of a group in one round.
#[derive(Debug, Default)]
struct Round {
    batches: Vec<Vec<NodeName>>,
    unfinished: BTreeSet<(usize, NodeName)>,
    waiting: BTreeSet<(usize, NodeName)>,
    has_passed: bool,
    /// In a rollback, the one node that tries the version, until one has passed.
    trying: Option<NodeName>,
    first_failure: Option<NodeName>,
}

impl Rollout {
    pub fn new(rules: Rules) -> Self {
        let batched: BTreeSet<&NodeName> = rules.groups.iter().flat_map(|group| &group.batches).flatten().collect();
        let state = |node: &NodeName| (node.clone(), Node { has_batch: batched.contains(node), ..Node::default() });
        let nodes = rules.nodes.keys().map(state).collect();
        Self { rules, nodes, ..Self::default() }
    }

    /// If the round leaves nodes out, later ones move up: the first batch must not become larger.
    pub fn begin_round(&mut self, actions: &[Action]) {
        let actions = || actions.iter().filter(|action| !action.extra);
        self.group_of = actions().map(|action| (action.node.clone(), action.group.clone())).collect();
        let changed = actions().filter(|action| !action.follows && action.verb != Verb::Keep);
        let changed: BTreeSet<&NodeName> = changed.map(|action| &action.node).filter(|it| self.is_due(it)).collect();

        self.nodes.values_mut().for_each(|node| node.batch = 0);
        for planned in &self.rules.groups {
            let mut due = planned.batches.iter().flatten().filter(|node| changed.contains(node)).cloned();
            let mut round = Round::default();
            for (index, batch) in planned.batches.iter().enumerate() {
                let nodes: Vec<NodeName> = due.by_ref().take(batch.len()).collect();
                for node in &nodes {
                    self.nodes.entry(node.clone()).or_default().batch = index;
                    round.unfinished.insert((index, node.clone()));
                }
                round.batches.push(nodes);
            }
            self.groups.entry(planned.group.clone()).or_default().round = round;
        }
        self.stage = Stage::Batches;
        self.end_batches_if_done();
    }

    /// Returns the orders for this node, and for those that have waited for it.
    pub fn handle(&mut self, node: &NodeName, event: Event) -> Orders {
        let own = |order: Option<Order>| order.map(|order| (node.clone(), order)).into_iter().collect();
        match event {
            Event::Added { can_log_in, needs_others } => {
                let group = self.group_of.get(node).cloned().unwrap_or_else(|| node.group());
                self.first_run.add(node, &group, can_log_in, needs_others)
            }
            Event::Stalled | Event::Incomplete => self.first_run.handle(node, event),
            Event::Applied | Event::Confirmed | Event::LockedOut if self.first_run.has(node) => {
                self.first_run.handle(node, event)
            }
            Event::Began { waits } => {
                let ends_access = self.is_due(node) && self.rules.nodes[node].ends_access;
                own((ends_access && (waits || self.nodes[node].batch > 0)).then_some(Order::Revoke))
            }
            Event::Waiting => self.wait(node),
            Event::Preparing => own(self.logs_in_before(node).then_some(Order::LogIn)),
            Event::LoginTried { works } => own(self.note_login(node, works)),
            Event::Applied => {
                let is_watched = self.group_mut(node).is_some_and(|group| !group.is_watched);
                own(Some(Order::Check { is_watched }))
            }
            Event::Checked { is_conclusive } => {
                if let Some(group) = self.group_mut(node) {
                    group.is_watched |= is_conclusive;
                }
                own(Some(Order::Confirm { logs_in: self.logs_in_after(node) }))
            }
            Event::Confirmed => {
                self.note_confirmation(node);
                Vec::new()
            }
            Event::LockedOut => own(self.note_lockout(node)),
            Event::Passed => {
                self.set_progress(node, Progress::Passed);
                if let Some(group) = self.group_mut(node) {
                    group.round.has_passed = true;
                }
                self.finish(node)
            }
            Event::Failed(failure) => own(self.is_due(node).then(|| self.fail(node, failure))),
            Event::FailedLater if self.may_skip(node) && self.has_other_passed(node) => {
                self.set_progress(node, Progress::Skipped { has_passed: true });
                Vec::new()
            }
            Event::FailedLater | Event::FailedForAll => {
                self.stop_at(node);
                Vec::new()
            }
            Event::Ended => [self.first_run.handle(node, event), self.finish(node)].concat(),
            Event::Reverted(result) => self.reverts.handle(node, result),
        }
    }

    /// Ends the stage `FinalCheck`.
    pub fn end_final_check(&mut self) {
        let mut nodes = self.groups.values().flat_map(|group| &group.round.batches).flatten();
        let have_passed = nodes.all(|node| !self.is_decisive(node) || !self.is_due(node));
        let has_succeeded = have_passed && self.rules.refusing.is_none() && self.stopped_at.is_none();
        self.stage = if has_succeeded { Stage::Succeeded } else { Stage::Failed };
    }

    /// Ends the run. If the rollout has stopped, these nodes revert; otherwise they keep the edit.
    pub fn end(&mut self, changed: &[ChangedNode]) -> Orders {
        let (reverting, staying): (Vec<&ChangedNode>, Vec<&ChangedNode>) =
            changed.iter().partition(|it| self.stopped_at.is_some() || self.is_skipped(&it.node));
        // A node may have completed its revert after the run that asked for it was killed.
        let is_done = |it: &&ChangedNode| !it.is_pending || it.works && !self.nodes.contains_key(&it.node);
        let closed: Orders = staying.into_iter().filter(is_done).map(|it| (it.node.clone(), Order::Close)).collect();
        [self.reverts.begin(&self.rules, &reverting), closed].concat()
    }

    pub fn stage(&self) -> &Stage {
        &self.stage
    }

    /// The node at which the rollout has stopped.
    pub fn stopped_at(&self) -> Option<&NodeName> {
        self.stopped_at.as_ref()
    }

    /// Whether the node has an edit with which it has not become ready yet.
    pub fn is_due(&self, node: &NodeName) -> bool {
        self.progress(node).is_some_and(|it| !matches!(it, Progress::Passed | Progress::Skipped { has_passed: true }))
    }

    /// Whether a rollback goes on without the node.
    pub fn is_skipped(&self, node: &NodeName) -> bool {
        matches!(self.progress(node), Some(Progress::Skipped { .. }))
    }

    /// Whether the rollout cannot succeed without the node.
    pub fn is_decisive(&self, node: &NodeName) -> bool {
        self.role(node).is_some_and(|role| role != Role::Repair) && !self.is_skipped(node)
    }

    /// Whether the run may go on without the node, should it fail.
    pub fn may_skip(&self, node: &NodeName) -> bool {
        self.rules.is_rollback && self.role(node).is_some_and(|role| role != Role::Together)
    }

    /// The number of the node's batch from zero, and the batch before it. `None` if there is none before it.
    pub fn batch_of(&self, node: &NodeName) -> Option<(usize, &[NodeName])> {
        let index = self.nodes.get(node)?.batch;
        let batches = &self.groups.get(&self.rules.nodes.get(node)?.group)?.round.batches;
        Some((index, batches.get(index.checked_sub(1)?)?))
    }

    /// False if a log-in is known to fail without the edit, and so proves nothing.
    pub fn may_log_in(&self, node: &NodeName) -> bool {
        self.nodes.get(node).is_some_and(|node| node.can_log_in != Some(false))
    }

    /// A log-in is left out only if another node of the group has proven the same harmless files.
    pub fn logs_in_after(&self, node: &NodeName) -> bool {
        let files = |node: &NodeName| self.rules.nodes.get(node)?.harmless_files.as_ref();
        let first = self.rules.nodes.get(node).and_then(|rules| self.groups.get(&rules.group)?.logged_in.as_ref());
        let is_proven = files(node).zip(first.and_then(files)).is_some_and(|(own, proven)| own.is_subset(proven));
        self.may_log_in(node) && !is_proven
    }

    /// For harmless files, a revert can tell that later, since they can be taken back and written again without effects.
    fn logs_in_before(&self, node: &NodeName) -> bool {
        let Some((state, rules)) = self.nodes.get(node).zip(self.rules.nodes.get(node)) else { return false };
        match state.can_log_in {
            Some(true) => false,
            Some(false) => rules.harmless_files.is_none(),
            None => rules.harmless_files.is_none() || self.has_failing_login && self.logs_in_after(node),
        }
    }

    fn note_login(&mut self, node: &NodeName, works: bool) -> Option<Order> {
        self.has_failing_login |= !works;
        let state = self.nodes.get_mut(node)?;
        state.can_log_in = Some(works);
        if state.progress != Progress::InDoubt {
            return None;
        }
        state.progress = Progress::Due;
        (!works).then_some(Order::Apply)
    }

    fn note_confirmation(&mut self, node: &NodeName) {
        if !self.logs_in_after(node) {
            return;
        }
        self.nodes.entry(node.clone()).or_default().can_log_in = Some(true);
        if let Some(group) = self.group_mut(node) {
            group.logged_in.get_or_insert_with(|| node.clone());
        }
    }

    /// If the edit is known to be the cause, the failure of the node follows, and with it the revert.
    fn note_lockout(&mut self, node: &NodeName) -> Option<Order> {
        let state = self.nodes.get_mut(node)?;
        match state.progress {
            Progress::Due if state.can_log_in.is_some() => return None,
            Progress::Due => state.progress = Progress::InDoubt,
            _ => {}
        }
        Some(Order::Revert)
    }

    fn wait(&mut self, node: &NodeName) -> Orders {
        let batch = self.nodes.get(node).filter(|state| state.has_batch && self.is_due(node)).map(|state| state.batch);
        let Some((batch, group)) = batch.zip(self.group_mut(node)) else { return vec![(node.clone(), Order::Apply)] };
        group.round.waiting.insert((batch, node.clone()));
        self.advance(node)
    }

    /// Answers the waiting nodes of this node's group whose batch has come.
    fn advance(&mut self, member: &NodeName) -> Orders {
        let Some(group) = self.group_of.get(member).and_then(|group| self.groups.get_mut(group)) else {
            return Vec::new();
        };
        let round = &mut group.round;
        let current = round.unfinished.first().map_or(usize::MAX, |(batch, _)| *batch);
        let due: Vec<_> = round.waiting.iter().take_while(|(batch, _)| *batch <= current).cloned().collect();

        let mut orders = Vec::new();
        for entry in due {
            let node = &entry.1;
            let goes_alone =
                self.rules.is_rollback && !round.has_passed && self.rules.nodes[node].role == Role::Batched;
            if goes_alone && round.trying.get_or_insert_with(|| node.clone()) != node {
                continue;
            }
            round.waiting.remove(&entry);
            orders.push((entry.1, self.stopped_at.clone().map_or(Order::Apply, Order::Hold)));
        }
        orders
    }

    /// Lets the next batch begin, as far as it has waited for this node.
    fn finish(&mut self, node: &NodeName) -> Orders {
        let entry = (self.nodes.get(node).map_or(0, |state| state.batch), node.clone());
        if let Some(group) = self.group_mut(node) {
            group.round.unfinished.remove(&entry);
            group.round.waiting.remove(&entry);
            group.round.trying.take_if(|trying| trying == node);
        }
        self.end_batches_if_done();
        self.advance(node)
    }

    fn end_batches_if_done(&mut self) {
        if self.stage != Stage::Batches || self.groups.values().any(|group| !group.round.unfinished.is_empty()) {
            return;
        }
        if let Some(node) = self.rules.refusing.clone().filter(|_| self.nodes.values().any(|node| node.has_batch)) {
            self.stop_at(&node);
        }

        let is_complete = self.nodes.keys().all(|node| !self.is_decisive(node) || !self.is_due(node));
        let first = self.groups.values().flat_map(|group| &group.round.batches).flatten().next();
        match first.filter(|_| is_complete && self.stopped_at.is_none()) {
            Some(first) => self.stage = Stage::FinalCheck(first.clone()),
            None => self.end_final_check(),
        }
    }

    /// A repair may need several edits, so it stays unless it has got worse or locks the owner out.
    fn fail(&mut self, node: &NodeName, failure: Failure) -> Order {
        let entry = (self.nodes[node].batch, node.clone());
        if let Some(group) = self.group_mut(node) {
            group.round.waiting.remove(&entry);
        }

        let stops = self.role(node) != Some(Role::Repair) || self.nodes[node].has_batch && failure.is_worse;
        if stops && self.may_skip(node) && self.has_own_fault(node) {
            self.set_progress(node, Progress::Skipped { has_passed: false });
        } else {
            self.set_progress(node, Progress::Failed);
            if stops {
                self.stop_at(node);
            }
        }

        let stays = (!stops || self.rules.nodes[node].reverts_with_others) && !failure.is_of_access;
        if stays { Order::Confirm { logs_in: self.may_log_in(node) } } else { Order::Revert }
    }

    /// The version of a rollback has worked before. So a failure is the node's own if another node of its group works with
    /// that version, or if it is the first one and another node can still try.
    fn has_own_fault(&mut self, node: &NodeName) -> bool {
        let name = &self.rules.nodes[node].group;
        let has_new_file = self.rules.groups.iter().any(|rules| rules.group == *name && rules.has_new_file);
        let Some(Group { round, .. }) = self.groups.get_mut(name) else { return false };
        let is_first = round.first_failure.get_or_insert_with(|| node.clone()) == node;
        let has_others = round.batches.iter().flatten().nth(1).is_some();
        has_new_file || round.has_passed || is_first && has_others
    }

    fn has_other_passed(&self, node: &NodeName) -> bool {
        let group = &self.rules.nodes[node].group;
        let mut others = self.rules.nodes.iter().filter(|(other, rules)| *other != node && rules.group == *group);
        others.any(|(other, _)| self.progress(other) == Some(Progress::Passed))
    }

    fn stop_at(&mut self, node: &NodeName) {
        self.stopped_at.get_or_insert_with(|| node.clone());
    }

    fn role(&self, node: &NodeName) -> Option<Role> {
        self.rules.nodes.get(node).map(|rules| rules.role)
    }

    fn progress(&self, node: &NodeName) -> Option<Progress> {
        self.nodes.get(node).map(|state| state.progress)
    }

    fn set_progress(&mut self, node: &NodeName, progress: Progress) {
        if let Some(state) = self.nodes.get_mut(node) {
            state.progress = progress;
        }
    }

    fn group_mut(&mut self, node: &NodeName) -> Option<&mut Group> {
        self.groups.get_mut(self.group_of.get(node)?)
    }
}
