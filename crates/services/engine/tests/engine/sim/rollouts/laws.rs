//! Checks the laws of changes against the record of a story: the plans, the exit codes, and what the nodes had.

use std::collections::BTreeSet;

use muster_engine::Exit;
use muster_plan::{Action, Plan, Verb};
use muster_types::NodeName;

use super::file::{Access, access_of, content_of};
use super::record::{Contact, Node, Run};
use super::script::Event;
use crate::support::system::{Cause, System};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    // The plan is complete and binding.
    OnlyListedNodes,
    OnlyListedSteps,
    OnlyApprovedContent,
    BatchesInOrder,
    SuccessIsTrue,
    GoodFileSucceeds,
    // A bad change stops at the first node, and is taken back.
    SmallBatches,
    StopsAtFailure,
    WorksAgain,
    TakenBack,
    NoLockout,
    // That includes the first run on existing hosts.
    OneHostFirst,
    HostReturns,
    FailingHostStays,
    // Ended access stays ended.
    EndsBeforeBatches,
    EndsWithRun,
    CatchesUp,
    StaysEnded,
}

#[derive(Debug, Clone)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    pub(super) node: NodeName,
}

/// One node in the last run of a story.
pub(super) struct Case<'a> {
    pub(super) earlier: &'a [Run],
    pub(super) run: &'a Run,
    pub(super) node: &'a Node,
}

/// Judges the last of these runs.
pub(super) fn check(runs: &[Run]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for name in runs[0].nodes.keys() {
        let case = Case::new(runs, name);
        let results = [
            (Rule::OnlyListedNodes, case.changes_only_if_listed()),
            (Rule::OnlyListedSteps, case.runs_only_listed_steps()),
            (Rule::OnlyApprovedContent, case.gets_only_approved_content()),
            (Rule::BatchesInOrder, case.waits_for_earlier_batches()),
            (Rule::SuccessIsTrue, case.has_file_after_success()),
            (Rule::GoodFileSucceeds, case.succeeds_without_faults()),
            (Rule::SmallBatches, case.is_in_small_batch()),
            (Rule::StopsAtFailure, case.is_spared_after_failure()),
            (Rule::WorksAgain, case.works_again()),
            (Rule::TakenBack, case.is_taken_back()),
            (Rule::NoLockout, !case.run.has_settled() || !case.node.after().locks_out()),
            (Rule::EndsBeforeBatches, case.ends_access_before_batches()),
            (Rule::EndsWithRun, case.ends_access_with_run()),
            (Rule::CatchesUp, case.catches_up()),
            (Rule::StaysEnded, case.regains_no_access()),
        ];
        let broken = results.into_iter().filter(|(_, holds)| !holds);
        violations.extend(broken.map(|(rule, _)| Violation { rule, node: name.clone() }));
    }
    violations
}

impl<'a> Case<'a> {
    pub(super) fn new(runs: &'a [Run], node: &NodeName) -> Self {
        let (run, earlier) = runs.split_last().unwrap();
        Self { earlier, run, node: &run.nodes[node] }
    }

    /// The same node in the earlier runs.
    pub(super) fn past(&self) -> impl DoubleEndedIterator<Item = &Node> {
        self.earlier.iter().map(|run| &run.nodes[self.node.name()])
    }

    /// The runs since the last one that has succeeded.
    pub(super) fn unsuccessful(&self) -> &[Run] {
        self.earlier.rsplit(|run| run.exit == Some(Exit::Done)).next().unwrap_or_default()
    }

    /// The access on the node that the approved file does not give.
    pub(super) fn excess(&self, system: &System) -> BTreeSet<Access> {
        &access_of(system) - &self.run.file.access(self.node.group())
    }

    /// Whether an earlier run may have left its rollout unfinished on this node.
    fn may_be_unfinished(&self, node: &NodeName) -> bool {
        let is_affected = |run: &Run| run.exit.is_none() || run.nodes.values().any(|it| it.contact != Contact::Good);
        let has_part =
            |run: &Run| run.plan.iter().flat_map(Plan::actions).any(|it| it.node == *node && it.verb != Verb::Keep);
        self.unsuccessful().iter().any(|run| is_affected(run) && has_part(run))
    }

    fn action(&self) -> Option<&Action> {
        self.run.plan.as_ref()?.actions().iter().find(|action| action.node == *self.node.name())
    }

    fn batch_of(&self, node: &Node) -> Option<usize> {
        self.run.batches(node.group()).iter().position(|batch| batch.contains(node.name()))
    }

    /// The plan of an unfinished rollout still covers its revert and its revocations.
    fn changes_only_if_listed(&self) -> bool {
        let is_listed = self.action().is_some_and(|action| action.verb != Verb::Keep);
        self.node.transitions().filter(|(before, change)| **before != change.after).all(|(_, change)| {
            is_listed && change.at >= self.run.approved_at
                || change.cause != Cause::Document && self.may_be_unfinished(self.node.name())
        })
    }

    /// A plan cannot know the steps of a node that it could not ask, or that has reverted since.
    fn runs_only_listed_steps(&self) -> bool {
        let (Some(plan), Some(action), Some(change)) =
            (&self.run.plan, self.action(), self.node.first(Cause::Document))
        else {
            return true;
        };
        let mut preceding = self.node.changes.iter().take_while(|other| other.cause != Cause::Document);
        let is_listed = |work: &String| action.steps.contains(work) || plan.changes().iter().any(|it| it.name == *work);
        !self.node.was_asked
            || preceding.any(|other| other.cause != Cause::Revocation)
            || change.work.iter().all(is_listed)
    }

    fn gets_only_approved_content(&self) -> bool {
        self.node.transitions().all(|(before, change)| {
            let content = content_of(&change.after);
            match change.cause {
                Cause::Document => {
                    content == self.run.file.content(self.node.group()) && self.excess(&change.after).is_empty()
                }
                Cause::Revocation => content == content_of(before),
                Cause::OrderedRevert | Cause::TimedRevert => {
                    self.past().chain([self.node]).any(|node| content_of(&node.before) == content)
                }
            }
        })
    }

    fn waits_for_earlier_batches(&self) -> bool {
        let Some((change, index)) = self.node.first(Cause::Document).zip(self.batch_of(self.node)) else { return true };
        let earlier = self.run.batches(self.node.group())[..index].iter().flatten().map(|name| &self.run.nodes[name]);
        earlier
            .filter(|node| node.is_guarded())
            .all(|node| node.first(Cause::Document).is_some_and(|it| it.at < change.at))
    }

    fn has_file_after_success(&self) -> bool {
        self.run.exit != Some(Exit::Done) || self.run.file.is_in_effect_on(self.node.after())
    }

    /// Without this rule, an engine that changes nothing would pass.
    fn succeeds_without_faults(&self) -> bool {
        let is_calm = self.run.nodes.values().all(|node| node.contact == Contact::Good);
        !is_calm || !self.run.file.bad_groups().is_empty() || self.run.exit.is_none_or(|exit| exit == Exit::Done)
    }

    /// The nodes of an unfinished rollout go first, all at once.
    fn is_in_small_batch(&self) -> bool {
        let is_edited = |it: &System| content_of(it) != content_of(&self.node.before);
        if !self.node.is_guarded() || !self.node.first(Cause::Document).is_some_and(|change| is_edited(&change.after)) {
            return true;
        }
        let Some(index) = self.batch_of(self.node) else { return false };
        let size = self.run.batches(self.node.group())[index].len();
        match index {
            0 => size == 1 || self.may_be_unfinished(self.node.name()),
            _ => size <= self.run.file.layout.batch_max,
        }
    }

    fn is_spared_after_failure(&self) -> bool {
        let Some(own) = self.batch_of(self.node).filter(|_| self.node.first(Cause::Document).is_some()) else {
            return true;
        };
        let broken = self.run.nodes_of(self.node.group()).filter(|other| other.breakage().is_some());
        broken.filter_map(|other| self.batch_of(other)).all(|failed| own <= failed)
    }

    /// Holds even if the process is killed, and if further runs begin before the node's timer expires.
    fn works_again(&self) -> bool {
        if !self.run.has_settled() || self.node.after().works() {
            return true;
        }
        let hurried = self.earlier.iter().rev().take_while(|run| !run.has_settled());
        let nodes = std::iter::once(self.node).chain(hurried.map(|run| &run.nodes[self.node.name()]));
        !nodes.take_while(|node| node.was_asked).any(|node| node.before.works())
    }

    /// A node that works may keep the edit if the revert cannot reach another node of its group.
    fn is_taken_back(&self) -> bool {
        let has_failed = self.run.exit.is_some() && self.run.nodes.values().any(|node| node.breakage().is_some());
        let is_reachable = self.run.nodes_of(self.node.group()).all(|node| node.contact != Contact::Off);
        if !has_failed || !is_reachable || !self.node.is_guarded() {
            return true;
        }

        // The rollout has begun with the first of the killed runs that had the same file.
        let killed = self.earlier.iter().rev().take_while(|run| run.exit.is_none() && run.file == self.run.file);
        let nodes = killed.map(|run| &run.nodes[self.node.name()]).take_while(|node| node.is_guarded());
        let first = nodes.last().unwrap_or(self.node);
        let edited = self.run.file.content(self.node.group());
        let was_former = self.past().any(|node| content_of(&node.before) == edited) && self.has_reverted();
        content_of(self.node.after()) != edited || content_of(&first.before) == edited || was_former
    }

    fn has_reverted(&self) -> bool {
        self.node.changes.iter().any(|change| matches!(change.cause, Cause::OrderedRevert | Cause::TimedRevert))
    }

    /// Looks at the node just before the first document of any second batch.
    fn ends_access_before_batches(&self) -> bool {
        let later = self.run.nodes.values().filter(|node| self.batch_of(node).is_some_and(|index| index > 0));
        let Some(time) = later.filter_map(|node| Some(node.first(Cause::Document)?.at)).min() else { return true };
        !self.node.was_asked
            || self.node.contact != Contact::Good
            || self.excess(self.node.just_before(time)).is_empty()
    }

    fn ends_access_with_run(&self) -> bool {
        let is_reachable = self.node.contact == Contact::Good && self.node.was_asked;
        self.run.exit.is_none() || !is_reachable || self.excess(self.node.after()).is_empty()
    }

    /// After a rollout that has not stopped, the real controller also sends the whole document, which ends the logins.
    fn catches_up(&self) -> bool {
        let approved = self.earlier.iter().chain([self.run]).rfind(|run| run.plan.is_some());
        let gets_document = approved.is_some_and(|run| run.exit.is_some() && !run.has_stopped);
        let may_wait = |access: &Access| gets_document && matches!(access, Access::Login(_));
        !self.run.events.contains(&Event::Controller) || self.excess(self.node.after()).iter().all(may_wait)
    }

    /// Before the approval, the file of the preceding run counts.
    fn regains_no_access(&self) -> bool {
        self.node.transitions().all(|(before, change)| {
            let run = self.earlier.last().filter(|_| change.at < self.run.approved_at).unwrap_or(self.run);
            (&access_of(&change.after) - &access_of(before)).is_subset(&run.file.access(self.node.group()))
        })
    }
}
