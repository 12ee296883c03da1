//! The first documents of existing hosts.

use muster_plan::rollout::Event;
use muster_plan::rollout::Event::{Applied, Confirmed, Ended, Incomplete, LockedOut, Stalled};

use super::{begin, play, rules};

const ADDED: Event = Event::Added { can_log_in: true, needs_others: false };
const WITHOUT_LOGIN: Event = Event::Added { can_log_in: false, needs_others: false };

#[test]
fn the_log_in_of_one_host_lets_the_others_begin() {
    play(
        &mut begin(rules(&[])),
        &[
            ("b-2", ADDED, "apply b-2"),
            ("b-1", ADDED, ""),
            ("b-3", ADDED, ""),
            ("a-1", ADDED, ""),
            ("a-2", ADDED, ""),
            ("c-1", ADDED, ""),
            ("b-2", Applied, "log in and confirm b-2"),
            // Other groups have other documents, so each has a first host too.
            ("b-2", Confirmed, "apply b-1, apply b-3, apply a-1, apply c-1"),
            ("b-1", Applied, "log in and confirm b-1"),
            ("b-1", Confirmed, "check b-1"),
            ("b-3", Confirmed, "check b-3"),
            // The checks of a first host may ask any group.
            ("c-1", Confirmed, ""),
            ("a-1", Confirmed, "apply a-2"),
            ("a-2", Ended, "check b-2, check c-1, check a-1"),
            ("b-4", ADDED, "apply b-4"),
        ],
    );
}

#[test]
fn a_lockout_of_the_first_host_holds_all_others() {
    play(
        &mut begin(rules(&[])),
        &[
            ("a-1", ADDED, "apply a-1"),
            ("a-2", ADDED, ""),
            ("b-1", ADDED, ""),
            ("a-1", LockedOut, "revert a-1, hold a-2 for a-1, hold b-1 for a-1"),
            ("a-1", Ended, ""),
            ("c-1", ADDED, "hold c-1 for a-1"),
        ],
    );
}

#[test]
fn a_later_lockout_reverts_its_host_and_holds_only_a_group_that_waits_for_it() {
    play(
        &mut begin(rules(&[])),
        &[
            ("a-1", ADDED, "apply a-1"),
            ("a-1", Confirmed, "check a-1"),
            ("b-1", ADDED, "apply b-1"),
            ("b-2", ADDED, ""),
            ("b-1", LockedOut, "revert b-1, hold b-2 for b-1"),
            ("a-2", ADDED, "apply a-2"),
            ("a-2", LockedOut, "revert a-2"),
            ("a-3", ADDED, "apply a-3"),
            ("c-1", ADDED, "apply c-1"),
        ],
    );
}

#[test]
fn no_host_waits_for_one_that_cannot_go_first() {
    play(
        &mut begin(rules(&[])),
        &[
            ("a-1", ADDED, "apply a-1"),
            ("a-2", ADDED, ""),
            ("b-1", Event::Added { can_log_in: true, needs_others: true }, "apply b-1"),
            ("b-1", Confirmed, "check b-1"),
            // It tries again, and then gives up before its trial.
            ("a-1", ADDED, "apply a-1"),
            ("a-1", Ended, "apply a-2"),
        ],
    );
}

#[test]
fn a_confirmation_without_a_log_in_releases_only_hosts_that_have_none() {
    play(
        &mut begin(rules(&[])),
        &[
            ("a-1", WITHOUT_LOGIN, "apply a-1"),
            ("a-2", WITHOUT_LOGIN, ""),
            ("a-3", ADDED, ""),
            ("a-4", ADDED, ""),
            ("b-1", ADDED, ""),
            ("a-1", Applied, "confirm a-1"),
            ("a-1", Confirmed, "apply a-3, apply a-2"),
            ("a-2", Confirmed, "check a-2"),
            ("a-3", LockedOut, "revert a-3, hold a-4 for a-3, hold b-1 for a-3, check a-1"),
        ],
    );
}

#[test]
fn a_host_whose_steps_have_failed_only_leaves_its_place() {
    play(
        &mut begin(rules(&[])),
        &[
            ("a-1", ADDED, "apply a-1"),
            ("a-2", ADDED, ""),
            ("a-3", ADDED, ""),
            ("a-4", ADDED, ""),
            ("a-5", ADDED, ""),
            ("a-1", Incomplete, "apply a-2"),
            ("a-1", Ended, ""),
            ("a-2", Incomplete, "apply a-3, apply a-4"),
            ("a-4", Confirmed, "apply a-5"),
        ],
    );
}

#[test]
fn no_host_waits_for_a_stalled_one() {
    play(
        &mut begin(rules(&[])),
        &[
            ("a-1", ADDED, "apply a-1"),
            ("a-2", ADDED, ""),
            ("b-1", ADDED, ""),
            ("a-1", Stalled, "apply b-1"),
            ("a-1", Stalled, ""),
            ("b-1", Confirmed, "apply a-2"),
            // They may need what follows the checks of the first host.
            ("a-2", Stalled, "check b-1"),
            ("a-1", Confirmed, "check a-1"),
        ],
    );
}
