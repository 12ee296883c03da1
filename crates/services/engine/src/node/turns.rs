//! Decides when a node of a group with `one_at_a_time` waits for its turn.
//!
//! A node that does not work takes no turn: it cannot make the group less available, and members of a quorum can become
//! healthy only together.

use muster_plan::Verb;
use muster_types::Phase;

use crate::node::context::NodeRun;
use crate::node::name_list::some;
use crate::run::group_turns::GroupTurn;

/// For the node's whole action. `before`: its phase at the start of the run.
pub(crate) async fn change_turn<'a>(node: &NodeRun<'a>, before: Phase) -> GroupTurn<'a> {
    let works = match node.action.verb {
        Verb::Replace => node.run.state.is_leaving(node.name()),
        Verb::Configure => before == Phase::Ready && node.action.failing.is_empty(),
        Verb::Create | Verb::Start | Verb::Keep | Verb::Remove => false,
    };
    if works { node.run.turns.change(&node.action.group).await } else { None }
}

/// New nodes are configured in the order of their numbers, so that the first one can found the cluster.
pub(crate) async fn wait_for_lower_numbers(node: &mut NodeRun<'_>) {
    let is_new = node.record.document.is_none() && node.action.verb != Verb::Replace && node.record.trial.is_none();
    if !is_new || !node.run.turns.is_one_at_a_time(&node.action.group) {
        return;
    }
    let ahead = node.run.state.ahead_of(node.name());
    if !ahead.is_empty() {
        node.enter(Phase::Configuring, &format!("its turn, after {}", some(&ahead))).await;
        node.run.state.settled(&ahead).await;
    }
}

/// For applying a configuration and passing the checks.
pub(crate) async fn configuration_turn<'a>(node: &NodeRun<'a>) -> GroupTurn<'a> {
    let is_down = node.action.verb == Verb::Start || !node.action.failing.is_empty();
    if is_down && node.tally.applied == 0 { None } else { node.run.turns.configuration(&node.action.group).await }
}
