//! Chooses the turns that a node asks for.
//!
//! A node that does not work takes no turn in its quorum: it cannot make the group less available, and members of a quorum can become
//! healthy only together.

use muster_plan::{Turn, Verb};
use muster_types::NodeName;
use muster_types::Phase;

use crate::engine::name_list::some;
use crate::node::context::NodeRun;
use crate::rollout::turns::TurnGuard;

/// The turns that a node holds during its whole action.
#[derive(Default)]
pub(crate) struct ActionTurns<'a> {
    pub(crate) change: Option<TurnGuard<'a>>,
    pub(crate) outage: Option<TurnGuard<'a>>,
}

/// `before`: the node's phase at the start of the run. The error is the node whose failure keeps this one unchanged.
/// New nodes do not wait, since creating them does not reduce capacity.
pub(crate) async fn for_action<'a>(node: &NodeRun<'a>, before: Phase) -> Result<ActionTurns<'a>, NodeName> {
    let (turns, group) = (&node.run.turns, &node.action.group);
    let mut held = ActionTurns::default();
    if !matches!(node.action.verb, Verb::Configure | Verb::Replace) {
        return Ok(held);
    }
    held.change = Some(turns.take(Turn::Change).await);
    let works = if node.action.verb == Verb::Replace {
        node.run.state.is_leaving(node.name())
    } else {
        before == Phase::Ready && node.action.failing.is_empty()
    };
    if works {
        held.outage = Some(turns.take(Turn::Outage(group.clone())).await);
    }
    let failure = held.change.iter().chain(&held.outage).find_map(TurnGuard::failure);
    failure.map_or(Ok(held), Err)
}

pub(crate) fn is_in_quorum(node: &NodeRun<'_>) -> bool {
    node.run.turns.read(|turns| turns.rules().quorums.contains(&node.action.group))
}

/// New nodes are configured in the order of their numbers, so that the first one can found the cluster.
pub(crate) async fn wait_for_lower_numbers(node: &mut NodeRun<'_>) {
    let is_new = node.record.document.is_none() && node.action.verb != Verb::Replace && node.record.trial.is_none();
    if !is_new || !is_in_quorum(node) {
        return;
    }
    let ahead = node.run.state.ahead_of(node.name());
    if !ahead.is_empty() {
        node.enter(Phase::Configuring, &format!("its turn, after {}", some(&ahead))).await;
        node.run.state.settled(&ahead).await;
    }
}

/// For applying a configuration and passing the checks.
pub(crate) async fn configuration_turn<'a>(node: &NodeRun<'a>) -> Option<TurnGuard<'a>> {
    let is_down = node.action.verb == Verb::Start || !node.action.failing.is_empty();
    if is_down && node.tally.applied == 0 {
        None
    } else {
        Some(node.run.turns.take(Turn::Configuration(node.action.group.clone())).await)
    }
}
