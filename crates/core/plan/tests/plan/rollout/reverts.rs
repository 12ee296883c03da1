//! The orders at the end of a run.

use muster_plan::rollout::{ChangedNode, Event, RevertResult, Role, Rollout, Rules};

use super::{FAILED, add_node, begin, name, play, rules, words};

const HEALTHY: Event = Event::Reverted(RevertResult::Healthy);
const REFUSED: Event = Event::Reverted(RevertResult::Refused);
const BROKEN: Event = Event::Reverted(RevertResult::Failed);

fn stopped(rules: Rules) -> Rollout {
    let mut rollout = begin(rules);
    play(&mut rollout, &[("a-1", Event::FailedForAll, "")]);
    rollout
}

/// In `nodes`, `!` marks one that does not work, and `?` one that has not been ready since its trial began.
fn end(rollout: &mut Rollout, nodes: &str) -> String {
    let changed = |text: &str| {
        let node = name(text.trim_end_matches(['!', '?']));
        ChangedNode { group: node.group(), node, works: !text.contains('!'), is_pending: text.contains('?') }
    };
    words(&rollout.end(&nodes.split(' ').map(changed).collect::<Vec<_>>())).join(", ")
}

#[test]
fn after_a_success_nothing_reverts() {
    let mut rollout = begin(rules(&["a-1 | a-2 a-3"]));
    assert_eq!(end(&mut rollout, "a-1 a-2! a-3? b-1? b-2!?"), "close a-1, close a-2, close b-1");
}

#[test]
fn after_a_failure_all_nodes_revert_in_batches_and_by_their_needs() {
    let mut rules = rules(&["a-1 | a-2 a-3 | a-4 a-5 a-6", "b-1 | b-2 b-3"]);
    add_node(&mut rules, "b-1").role = Role::Together;
    add_node(&mut rules, "b-3").was_failing = true;
    add_node(&mut rules, "a-6").was_failing = true;
    let mut rollout = stopped(rules);

    assert_eq!(end(&mut rollout, "b-1 b-2 b-3 a-5! a-6! a-1 a-2 a-3 a-4"), "keep b-3, revert b-1");
    play(
        &mut rollout,
        &[
            ("b-1", BROKEN, "revert a-5, revert a-6"),
            ("a-6", BROKEN, ""),
            ("a-5", HEALTHY, "revert a-1"),
            ("a-1", REFUSED, "revert a-2, revert a-3"),
            ("a-2", HEALTHY, ""),
            ("a-3", HEALTHY, "revert a-4"),
            ("a-4", HEALTHY, "revert b-2"),
            ("b-2", HEALTHY, ""),
        ],
    );
}

#[test]
fn a_revert_that_breaks_a_working_node_spares_the_rest_of_its_group() {
    let mut rollout = stopped(rules(&["a-1 | a-2 a-3", "b-1"]));
    assert_eq!(end(&mut rollout, "a-1 a-2 a-3 b-1"), "revert a-1");
    play(&mut rollout, &[("a-1", BROKEN, "hold a-2 for a-1, hold a-3 for a-1, revert b-1")]);
}

#[test]
fn no_member_of_a_quorum_reverts_while_another_is_down() {
    for (result, orders) in [(HEALTHY, "revert a-2"), (REFUSED, "hold a-2 for a-1"), (BROKEN, "hold a-2 for a-1")] {
        let mut rules = rules(&["a-1 | a-2"]);
        rules.groups[0].is_quorum = true;
        let mut rollout = stopped(rules);
        assert_eq!(end(&mut rollout, "a-1! a-2"), "revert a-1");
        play(&mut rollout, &[("a-1", result, orders)]);
    }
}

#[test]
fn a_rollback_reverts_only_the_nodes_that_it_has_skipped() {
    let mut rollout = begin(Rules { is_rollback: true, ..rules(&["a-1 | a-2"]) });
    play(&mut rollout, &[("a-1", FAILED, "revert a-1")]);
    assert_eq!(end(&mut rollout, "a-1!? a-2"), "revert a-1, close a-2");
}
