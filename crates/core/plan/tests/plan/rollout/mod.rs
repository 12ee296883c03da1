//! Tests the state machine of rollouts by tables. Each row has a node, its event, and all orders that follow.

mod edits;
mod first_runs;
mod logins;
mod reverts;

use muster_plan::rollout::{Event, Failure, GroupRules, NodeRules, Order, Orders, Role, Rollout, Rules, Stage};
use muster_plan::{Action, Verb};
use muster_types::NodeName;

const FAILED: Event = Event::Failed(Failure { is_worse: false, is_of_access: false });
const CHECKED: Event = Event::Checked { is_conclusive: true };

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

/// `groups`: for each group its batches, as in `a-1 | a-2 a-3`. All their nodes work.
fn rules(groups: &[&str]) -> Rules {
    let mut rules = Rules::default();
    for (level, text) in groups.iter().enumerate() {
        let batches: Vec<Vec<NodeName>> =
            text.split('|').map(|batch| batch.split_whitespace().map(name).collect()).collect();
        for node in batches.iter().flatten() {
            add_node(&mut rules, node.as_str());
        }
        let group = batches[0][0].group();
        rules.groups.push(GroupRules { group, batches, level, batch_max: 2, is_quorum: false, has_new_file: false });
    }
    rules
}

/// The rules of a node. One that is added here has no batch.
fn add_node<'a>(rules: &'a mut Rules, node: &str) -> &'a mut NodeRules {
    rules.nodes.entry(name(node)).or_insert_with(|| NodeRules {
        group: name(node).group(),
        role: Role::Batched,
        was_failing: false,
        ends_access: false,
        reverts_with_others: false,
        harmless_files: None,
    })
}

fn actions<'a>(nodes: impl Iterator<Item = &'a NodeName>) -> Vec<Action> {
    nodes.map(|node| Action::new(Verb::Configure, node, node.group(), String::new())).collect()
}

/// A rollout in a round that changes all its nodes.
fn begin(rules: Rules) -> Rollout {
    let actions = actions(rules.nodes.keys());
    let mut rollout = Rollout::new(rules);
    rollout.begin_round(&actions);
    rollout
}

/// A new stage comes after the orders of its row.
#[track_caller]
fn play(rollout: &mut Rollout, rows: &[(&str, Event, &str)]) {
    for (number, (node, event, expected)) in (1..).zip(rows) {
        let before = rollout.stage().clone();
        let mut words = words(&rollout.handle(&name(node), *event));
        words.extend((*rollout.stage() != before).then(|| match rollout.stage() {
            Stage::FinalCheck(_) => "final check".to_owned(),
            stage => format!("{stage:?}").to_lowercase(),
        }));
        assert_eq!(words.join(", "), *expected, "row {number}: {node} {event:?}");
    }
}

fn words(orders: &Orders) -> Vec<String> {
    let describe = |(node, order): &(NodeName, Order)| match order {
        Order::Revoke => format!("revoke {node}"),
        Order::LogIn => format!("log in to {node}"),
        Order::Apply => format!("apply {node}"),
        Order::Hold(failed) => format!("hold {node} for {failed}"),
        Order::Check { is_watched: true } => format!("watch {node}"),
        Order::Check { is_watched: false } => format!("check {node}"),
        Order::Confirm { logs_in: true } => format!("log in and confirm {node}"),
        Order::Confirm { logs_in: false } => format!("confirm {node}"),
        Order::Revert => format!("revert {node}"),
        Order::KeepRepair => format!("keep {node}"),
        Order::Close => format!("close {node}"),
    };
    orders.iter().map(describe).collect()
}
