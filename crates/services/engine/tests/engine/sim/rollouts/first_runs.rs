//! Checks the runs that give existing hosts their first documents, and names the situations that they must reach.

use muster_engine::Exit;

use super::laws::{Rule, Violation};
use super::record::{Node, Run};
use super::script::Event;
use crate::support::system::{Cause, Defect};

pub(super) fn check(run: &Run) -> Vec<Violation> {
    let mut violations = Vec::new();
    for node in run.nodes.values() {
        let results = [
            (Rule::NoLockout, !run.has_settled() || !node.after().locks_out()),
            (Rule::OneHostFirst, waits_for_first_host(run, node)),
            (Rule::HostReturns, !run.has_settled() || !is_locked_out(node) || has_nothing(node)),
            (Rule::FailingHostStays, stays_unless_locked_out(run, node)),
        ];
        let broken = results.into_iter().filter(|(_, holds)| !holds);
        violations.extend(broken.map(|(rule, _)| Violation { rule, node: node.name().clone() }));
    }
    violations
}

/// Each situation, and whether these runs have it.
pub(super) fn situations(runs: &[Run]) -> Vec<(&'static str, bool)> {
    let has = |defect| {
        let mut documents = runs.iter().flat_map(|run| run.nodes.values()).filter_map(|it| it.first(Cause::Document));
        documents.any(|change| change.after.has(defect))
    };
    vec![
        ("good-first-runs", runs.first().is_some_and(|run| run.exit == Some(Exit::Done))),
        ("first-runs-with-firewall-lockouts", has(Defect::Firewall)),
        ("first-runs-with-sshd-lockouts", has(Defect::Sshd)),
        ("first-runs-with-failed-steps", has(Defect::Step)),
        ("first-runs-with-failed-checks", has(Defect::Check)),
    ]
}

fn is_locked_out(node: &Node) -> bool {
    node.first(Cause::Document).is_some_and(|change| change.after.locks_out())
}

fn has_nothing(node: &Node) -> bool {
    node.after().files.is_empty() && node.after().rights.is_empty()
}

/// After a lockout of the first host of the cluster or of its group, the node gets no document.
fn waits_for_first_host(run: &Run, node: &Node) -> bool {
    let is_spared_by = |first: Option<&Node>| {
        first.is_none_or(|first| first.name() == node.name() || !is_locked_out(first))
            || node.first(Cause::Document).is_none()
    };
    is_spared_by(earliest(run.nodes.values())) && is_spared_by(earliest(run.nodes_of(node.group())))
}

fn earliest<'a>(nodes: impl Iterator<Item = &'a Node>) -> Option<&'a Node> {
    let times = nodes.filter_map(|node| Some((node.first(Cause::Document)?.at, node)));
    times.min_by_key(|(at, _)| *at).map(|(_, node)| node)
}

/// A host that nobody has confirmed reverts too.
fn stays_unless_locked_out(run: &Run, node: &Node) -> bool {
    let is_calm = run.exit.is_some() && !run.events.iter().any(|event| matches!(event, Event::Losses(_)));
    !is_calm || node.first(Cause::Document).is_none() || is_locked_out(node) || !has_nothing(node)
}
