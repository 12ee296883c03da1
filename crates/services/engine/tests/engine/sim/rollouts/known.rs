//! Lists the violations that the program is known to have, each with a story that shows it.

use super::file::Group::{Db, Web};
use super::file::{Access, Edit, Layout, access_of, content_of};
use super::laws::{Case, Rule, Violation};
use super::record::{Contact, Node, Run};
use super::script::{Event, Script};
use crate::support::system::{Cause, Defect};

pub(super) struct KnownFailure {
    pub(super) name: &'static str,
    rules: &'static [Rule],
    /// The circumstances in which a violation of these rules is this failure.
    applies: fn(&Case<'_>) -> bool,
    pub(super) story: fn() -> Script,
}

impl KnownFailure {
    pub(super) fn explains(&self, runs: &[Run], violation: &Violation) -> bool {
        self.rules.contains(&violation.rule) && (self.applies)(&Case::new(runs, &violation.node))
    }
}

pub(super) const KNOWN_FAILURES: &[KnownFailure] = &[
    // The record of a node that was off says `failed`. So the revert skips it, as if the edit had repaired it.
    KnownFailure {
        name: "returned-node-keeps-edit",
        rules: &[Rule::TakenBack],
        applies: |case| has_returned(case, case.node) && case.node.after().works() && case.run.has_stopped,
        story: || story(&[&[off(2)], &[Event::Edit(Edit::Bad(Web, Defect::Check, 3))]]),
    },
    // On such a node, only steps and checks count as failures. It reverts alone, and the rollout goes on.
    KnownFailure {
        name: "lockout-of-returned-node-stops-nothing",
        rules: &[Rule::TakenBack, Rule::StopsAtFailure],
        applies: |case| {
            let is_locked = |node: &Node| node.breakage().is_some_and(|change| change.after.locks_out());
            let is_cause = |node: &Node| has_returned(case, node) && is_locked(node);
            // Another failure in the node's own group must stop that group all the same.
            let mut broken = case.run.nodes_of(case.node.group()).filter(|node| node.breakage().is_some()).peekable();
            if broken.peek().is_some() { broken.any(is_cause) } else { case.run.nodes.values().any(is_cause) }
        },
        story: || story(&[&[off(3)], &[Event::Edit(Edit::Bad(Web, Defect::Sshd, 3))]]),
    },
    // The backlog has no entry for a login in a file, so nothing ends it on a node that a rollout has not reached.
    KnownFailure {
        name: "missed-login-stays",
        rules: &[Rule::CatchesUp],
        applies: |case| has_only_logins_left(case) && case.node.first(Cause::Document).is_none(),
        story: || story(&[&[END_LOGIN, Event::Edit(Edit::Bad(Db, Defect::Check, 1)), off(3), Event::Controller]]),
    },
    // A run needs a log-in only if one worked at its start. So it confirms the lockout that a killed run has left on trial.
    KnownFailure {
        name: "next-run-confirms-lockout",
        rules: &[Rule::WorksAgain, Rule::NoLockout],
        applies: |case| {
            let is_resumed = |node: &Node| node.before.has(Defect::Sshd) && node.first(Cause::Document).is_some();
            case.node.after().has(Defect::Sshd) && case.past().chain([case.node]).any(is_resumed)
        },
        story: || story(&[&[Event::Edit(Edit::Bad(Db, Defect::Sshd, 1)), Event::KilledAfter(1), Event::NoPause], &[]]),
    },
    // A revert takes the replacements of ended access from the document on trial, even if that is older than the revocation.
    KnownFailure {
        name: "revert-of-earlier-edit-restores-access",
        rules: &[Rule::StaysEnded, Rule::EndsBeforeBatches, Rule::EndsWithRun, Rule::CatchesUp],
        applies: has_regained_access_from_earlier_trial,
        story: || {
            let killed = [Event::Edit(Edit::Good(Web)), Event::KilledAfter(2)];
            story(&[&killed, &[Event::Edit(Edit::RemoveUser), Event::Edit(Edit::Bad(Web, Defect::Check, 1))]])
        },
    },
    // Only the record decides whether a node is edited. After an unfinished rollout, it may show the former file too early.
    KnownFailure {
        name: "return-after-killed-run-has-no-batch",
        rules: &[Rule::SmallBatches],
        applies: returns_without_batch,
        story: || {
            let killed = [Event::Edit(Edit::Good(Web)), Event::KilledAfter(2)];
            story(&[&killed, &[Event::Rollback(1), Event::Off { group: Web, number: 1, after: 2 }], &[]])
        },
    },
    // A revert keeps the replacement of a login, which the record does not show. So the next plan does not end it early.
    KnownFailure {
        name: "replacing-login-waits-for-batch",
        rules: &[Rule::EndsBeforeBatches],
        applies: |case| {
            let revoked = case.node.first(Cause::Revocation).map_or(&case.node.before, |change| &change.after);
            let is_cause = |access: &Access| matches!(access, Access::Login(_)) && is_replacement(case, *access);
            let left = case.excess(revoked);
            !left.is_empty() && left.iter().all(is_cause)
        },
        story: || {
            let bad = Event::Edit(Edit::Bad(Web, Defect::Check, 3));
            let swap = [END_LOGIN, Event::Edit(Edit::ToggleAccess(Access::Login(2)))];
            story(&[&[bad, swap[0], swap[1]], &[Event::Edit(Edit::Good(Web)), swap[0], swap[1]]])
        },
    },
    // A node that reports the hash of the wanted document gets no revocation, although a revert has left it a replacement.
    KnownFailure {
        name: "missed-rollback-keeps-replacement",
        rules: &[Rule::CatchesUp],
        applies: |case| {
            case.run.events.iter().any(|event| matches!(event, Event::Rollback(_)))
                && case.node.changes.is_empty()
                && content_of(case.node.after()) == case.run.file.content(case.node.group())
                && case.excess(case.node.after()).iter().all(|access| is_replacement(case, *access))
        },
        story: || {
            let [old, new] = [1, 2].map(|number| Edit::ToggleAccess(Access::Key(number)));
            let failed = [Edit::Bad(Web, Defect::Check, 1), old, new].map(Event::Edit);
            story(&[&failed, &[Event::Rollback(1), off(3), Event::Controller]])
        },
    },
];

const END_LOGIN: Event = Event::Edit(Edit::ToggleAccess(Access::Login(1)));

fn story(runs: &[&[Event]]) -> Script {
    Script {
        seed: 0,
        layout: Layout { db: 1, web: 3, web_needs_db: false, batch_max: 2 },
        access: vec![Access::Key(1), Access::Sudo, Access::Login(1)],
        runs: runs.iter().map(|events| events.to_vec()).collect(),
    }
}

fn off(number: usize) -> Event {
    Event::Off { group: Web, number, after: 0 }
}

/// Whether an earlier run could not reach the node, and none has succeeded since.
fn has_returned(case: &Case<'_>, node: &Node) -> bool {
    let mut past = case.unsuccessful().iter().map(|run| &run.nodes[node.name()]);
    past.any(|node| node.contact == Contact::Off || !node.was_asked)
}

/// Whether a revert has added access, after one run had begun the trial and a later one had sent a revocation.
fn has_regained_access_from_earlier_trial(case: &Case<'_>) -> bool {
    let mut is_revoked_later = false;
    for node in case.past().chain([case.node]) {
        let mut has_own_trial = false;
        for (before, change) in node.transitions() {
            match change.cause {
                Cause::Document => {
                    has_own_trial = true;
                    is_revoked_later = false;
                }
                Cause::Revocation => is_revoked_later = !has_own_trial,
                Cause::OrderedRevert | Cause::TimedRevert => {
                    if is_revoked_later && !access_of(&change.after).is_subset(&access_of(before)) {
                        return true;
                    }
                }
            }
        }
    }
    false
}

/// Whether the node is in no batch, and gets back what it had before a killed run.
fn returns_without_batch(case: &Case<'_>) -> bool {
    let (name, group) = (case.node.name(), case.node.group());
    let mut killed = case.unsuccessful().iter().filter(|run| run.exit.is_none());
    !case.run.batches(group).iter().any(|batch| batch.contains(name))
        && killed.any(|run| content_of(&run.nodes[name].before) == case.run.file.content(group))
}

/// Whether the node has got this access in a rollout that has stopped.
fn is_replacement(case: &Case<'_>, access: Access) -> bool {
    let mut stopped = case.unsuccessful().iter().filter(|run| run.has_stopped).map(|run| &run.nodes[case.node.name()]);
    stopped.any(|node| !access_of(&node.before).contains(&access) && access_of(node.after()).contains(&access))
}

fn has_only_logins_left(case: &Case<'_>) -> bool {
    case.excess(case.node.after()).iter().all(|access| matches!(access, Access::Login(_)))
}
