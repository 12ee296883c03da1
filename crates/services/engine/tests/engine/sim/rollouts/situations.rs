//! Names the situations that stories must reach, so that the laws do not hold only because nothing has happened.

use muster_engine::Exit;

use super::file::{Group, access_of};
use super::record::{Contact, Node, Run};
use super::script::Event;
use crate::support::system::{Cause, Defect};

/// Each situation, and whether the run has it.
pub(super) fn situations(run: &Run) -> Vec<(&'static str, bool)> {
    let any = |test: &dyn Fn(&Node) -> bool| run.nodes.values().any(test);
    let is_changed = |node: &Node| node.first(Cause::Document).is_some();
    let is_reverted = |node: &Node| node.first(Cause::OrderedRevert).is_some();
    let is_broken_by = |defect| any(&|node| node.breakage().is_some_and(|change| change.after.has(defect)));
    let has_succeeded = run.exit == Some(Exit::Done) && any(&is_changed);
    let batches = run.batches(Group::Web);

    vec![
        ("runs", true),
        ("good-edits", has_succeeded),
        ("three-batches", has_succeeded && batches.len() >= 3),
        ("batches-of-several-nodes", has_succeeded && batches.iter().any(|batch| batch.len() > 1)),
        ("rollbacks", has_succeeded && run.events.iter().any(|event| matches!(event, Event::Rollback(_)))),
        ("failed-steps", is_broken_by(Defect::Step)),
        ("failed-checks", is_broken_by(Defect::Check)),
        ("firewall-lockouts", is_broken_by(Defect::Firewall)),
        ("sshd-lockouts", is_broken_by(Defect::Sshd)),
        ("reverts-of-working-nodes", any(&|node| is_reverted(node) && node.is_guarded() && node.breakage().is_none())),
        ("reverts-of-two-groups", Group::ALL.into_iter().all(|group| run.nodes_of(group).any(is_reverted))),
        ("timed-reverts", any(&|node| node.first(Cause::TimedRevert).is_some())),
        ("killed-rollouts", run.exit.is_none() && any(&is_changed)),
        ("lost-messages", any(&|node| node.contact == Contact::LostMessages && is_changed(node))),
        ("power-cuts-after-a-change", any(&|node| node.contact == Contact::Off && is_changed(node))),
        ("early-revocations", any(&|node| loses_access(node, Cause::Revocation) && is_changed(node))),
        ("reverts-after-ended-access", any(&|node| loses_access(node, Cause::Document) && is_reverted(node))),
        (
            "revocations-on-nodes-that-were-off",
            any(&|node| node.contact == Contact::Off && loses_access(node, Cause::Revocation)),
        ),
    ]
}

fn loses_access(node: &Node, cause: Cause) -> bool {
    node.transitions()
        .any(|(before, change)| change.cause == cause && !access_of(before).is_subset(&access_of(&change.after)))
}
