//! The way of an edit through its batches, with and without failures.

use muster_plan::rollout::Event::{Applied, Began, Ended, FailedForAll, FailedLater, LockedOut, Passed, Waiting};
use muster_plan::rollout::{Event, Failure, Role, Rollout, Stage};

use super::{CHECKED, FAILED, actions, add_node, begin, name, play, rules};

const WORSE: Event = Event::Failed(Failure { is_worse: true, is_of_access: false });

#[test]
fn a_batch_begins_when_all_earlier_ones_have_passed() {
    let mut rollout = begin(rules(&["a-1 | a-2 a-3 | a-4", "b-1 | b-2"]));
    play(
        &mut rollout,
        &[
            ("a-4", Waiting, ""),
            ("a-2", Waiting, ""),
            ("b-2", Waiting, ""),
            ("a-1", Waiting, "apply a-1"),
            ("b-1", Waiting, "apply b-1"),
            ("new-1", Waiting, "apply new-1"),
            ("a-1", Applied, "watch a-1"),
            ("a-1", CHECKED, "log in and confirm a-1"),
            ("a-1", Event::Confirmed, ""),
            ("a-1", Passed, "apply a-2"),
            ("a-3", Waiting, "apply a-3"),
            ("a-2", Applied, "check a-2"),
            ("a-2", Passed, ""),
            ("a-2", Ended, ""),
            ("a-3", Passed, "apply a-4"),
            ("a-4", Passed, ""),
            ("b-1", Applied, "watch b-1"),
            ("b-1", Passed, "apply b-2"),
            ("b-2", Passed, "final check"),
        ],
    );
    rollout.end_final_check();
    assert_eq!(rollout.stage(), &Stage::Succeeded);
}

#[test]
fn the_next_node_is_watched_if_the_first_has_proven_nothing() {
    let rows =
        [("a-1", Event::Checked { is_conclusive: false }, "log in and confirm a-1"), ("a-2", Applied, "watch a-2")];
    play(&mut begin(rules(&["a-1 | a-2"])), &rows);
}

#[test]
fn a_failure_reverts_its_node_and_holds_all_groups() {
    play(
        &mut begin(rules(&["a-1 | a-2 | a-3", "b-1"])),
        &[
            ("a-2", Waiting, ""),
            ("a-3", Waiting, ""),
            ("a-1", Waiting, "apply a-1"),
            ("b-1", Waiting, "apply b-1"),
            ("a-1", FAILED, "revert a-1"),
            // It has waited for its turns meanwhile.
            ("b-1", Waiting, "hold b-1 for a-1"),
            ("b-1", Ended, ""),
            ("new-1", Waiting, "apply new-1"),
            ("a-1", Ended, "hold a-2 for a-1"),
            ("a-2", Ended, "hold a-3 for a-1"),
            ("a-3", Ended, "failed"),
        ],
    );
}

#[test]
fn a_revocation_waits_for_no_batch() {
    let mut rules = rules(&["a-1 | a-2 a-3", "b-1"]);
    for node in ["a-1", "a-2", "b-1"] {
        add_node(&mut rules, node).ends_access = true;
    }
    play(
        &mut begin(rules),
        &[
            ("a-2", Began { waits: false }, "revoke a-2"),
            ("b-1", Began { waits: true }, "revoke b-1"),
            // Its document follows at once.
            ("a-1", Began { waits: false }, ""),
            ("a-3", Began { waits: true }, ""),
            ("new-1", Began { waits: true }, ""),
        ],
    );
}

#[test]
fn a_repair_stays_unless_it_gets_worse_or_locks_the_owner_out() {
    let mut rules = rules(&["a-1 | a-2 | a-3"]);
    for node in ["a-1", "a-2", "a-4", "a-5", "a-6"] {
        add_node(&mut rules, node).role = Role::Repair;
    }
    play(
        &mut begin(rules),
        &[
            ("a-2", Waiting, ""),
            ("a-3", Waiting, ""),
            ("a-4", Waiting, "apply a-4"),
            ("a-4", WORSE, "log in and confirm a-4"),
            ("a-4", LockedOut, "revert a-4"),
            ("a-5", Event::Failed(Failure { is_worse: false, is_of_access: true }), "revert a-5"),
            ("a-1", FAILED, "log in and confirm a-1"),
            ("a-1", Ended, "apply a-2"),
            ("a-2", WORSE, "revert a-2"),
            ("a-2", Ended, "hold a-3 for a-2"),
            ("a-6", Waiting, "apply a-6"),
        ],
    );
}

#[test]
fn a_node_of_a_checked_set_stops_the_rollout_but_does_not_revert_alone() {
    let mut rules = rules(&["a-1 a-2"]);
    add_node(&mut rules, "a-1").reverts_with_others = true;
    let rows = [("a-1", FAILED, "log in and confirm a-1"), ("a-2", Waiting, "hold a-2 for a-1")];
    play(&mut begin(rules), &rows);
}

#[test]
fn nothing_is_removed_unless_all_has_succeeded() {
    play(&mut begin(rules(&["a-1"])), &[("a-1", Ended, "failed")]);

    for (node, event) in [("a-1", FailedLater), ("dependent-1", FailedLater), ("a-1", FailedForAll)] {
        let mut rollout = begin(rules(&["a-1 | a-2"]));
        play(&mut rollout, &[("a-1", Passed, ""), ("a-2", Passed, "final check"), (node, event, "")]);
        rollout.end_final_check();
        assert_eq!((rollout.stage(), rollout.stopped_at()), (&Stage::Failed, Some(&name(node))));
    }

    let mut refused = rules(&["a-1"]);
    refused.refusing = Some(name("b-1"));
    let mut rollout = begin(refused);
    play(&mut rollout, &[("a-1", Passed, "failed")]);
    assert_eq!(rollout.stopped_at(), Some(&name("b-1")));

    let mut refused = rules(&[]);
    refused.refusing = Some(name("b-1"));
    assert_eq!(begin(refused).stage(), &Stage::Failed);
    assert_eq!(begin(rules(&[])).stage(), &Stage::Succeeded);
}

#[test]
fn later_nodes_move_up_in_a_round_that_leaves_some_out() {
    let mut rollout = Rollout::new(rules(&["a-1 | a-2 a-3"]));
    rollout.begin_round(&actions([name("a-2"), name("a-3")].iter()));
    assert_eq!(rollout.batch_of(&name("a-3")), Some((1, &[name("a-2")][..])));
    let rows = [
        ("a-3", Waiting, ""),
        ("a-2", Waiting, "apply a-2"),
        ("a-2", Passed, "apply a-3"),
        ("a-3", Passed, "succeeded"),
    ];
    play(&mut rollout, &rows);

    rollout.begin_round(&actions([name("a-1"), name("a-2")].iter()));
    play(&mut rollout, &[("a-1", Waiting, "apply a-1"), ("a-1", Passed, "final check")]);
}

fn rollback(batches: &str, has_new_file: bool) -> Rollout {
    let mut rules = rules(&[batches]);
    rules.is_rollback = true;
    rules.groups[0].has_new_file = has_new_file;
    begin(rules)
}

#[test]
fn a_rollback_skips_a_node_if_another_one_works() {
    let mut rollout = rollback("a-1 | a-2 a-3 a-4", false);
    play(
        &mut rollout,
        &[
            ("a-2", Waiting, ""),
            ("a-3", Waiting, ""),
            ("a-4", Waiting, ""),
            ("a-1", FAILED, "revert a-1"),
            ("a-1", Ended, "apply a-2"),
            ("a-2", Waiting, "apply a-2"),
            ("a-2", Passed, "apply a-3, apply a-4"),
            ("a-3", FAILED, "revert a-3"),
            ("a-3", Ended, ""),
            ("a-4", Passed, "final check"),
            ("a-4", FailedLater, ""),
        ],
    );
    assert_eq!(["a-1", "a-2", "a-3", "a-4"].map(|node| rollout.is_skipped(&name(node))), [true, false, true, true]);
    assert_eq!(rollout.stopped_at(), None);

    play(&mut rollout, &[("a-2", FailedLater, "")]);
    assert_eq!(rollout.stopped_at(), Some(&name("a-2")));
}

#[test]
fn a_rollback_stops_if_its_version_is_the_likely_cause() {
    for (batches, has_new_file, failing, stopped_at) in [
        ("a-1", false, &["a-1"][..], Some("a-1")),
        ("a-1", true, &["a-1"], None),
        ("a-1 | a-2 a-3", false, &["a-1", "a-2"], Some("a-2")),
        ("a-1 | a-2 a-3", true, &["a-1", "a-2"], None),
    ] {
        let mut rollout = rollback(batches, has_new_file);
        for node in failing {
            play(&mut rollout, &[(node, FAILED, &format!("revert {node}"))]);
        }
        assert_eq!(rollout.stopped_at().cloned(), stopped_at.map(name), "{batches} {has_new_file}");
    }
}
