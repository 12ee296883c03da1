//! Tests when a command stops waiting for starts and stops.

use super::{Change, Cluster, SERIAL, joined, set};
use crate::operator::{StartProgress, Starts};

/// A time, what has happened by then, and the verdict.
type Moment = (u64, Change, &'static str);

fn follow(start: Change, new: &str, moments: &[Moment]) {
    let mut cluster = Cluster::with(start);
    let mut starts = Starts::new(&cluster.catalog, &set("db"), &set(new));
    for (now_ms, change, expected) in moments {
        change(&mut cluster);
        let verdict = match starts.advance(cluster.survey(), *now_ms) {
            StartProgress::Pending(names) => format!("pending {}", joined(names)),
            StartProgress::Probation => "probation".to_owned(),
            StartProgress::Ready => "ready".to_owned(),
            StartProgress::Failed(name) => format!("failed {name}"),
        };
        assert_eq!(verdict, *expected, "at {now_ms} ms");
    }
}

#[test]
fn a_running_or_stopped_service_needs_no_wait() {
    follow(|_| {}, "", &[(0, |_| {}, "ready")]);
    follow(|it| it.service("db").stopped = true, "db", &[(0, |it| it.unassign("db"), "ready")]);
    follow(|it| it.service("db").revision = 2, "", &[(0, |_| {}, "pending db")]);
}

#[test]
fn the_probation_of_a_new_service_begins_again_after_a_restart() {
    let moments: &[Moment] = &[
        (0, |_| {}, "probation"),
        (900, |it| it.unassign("db"), "pending db"),
        (1100, |it| it.run("db", "b"), "probation"),
        (2099, |_| {}, "probation"),
        (2100, |_| {}, "ready"),
    ];
    follow(|_| {}, "db", moments);
}

#[test]
fn an_update_is_watched_and_ends_at_its_first_failure() {
    let update: Change = |it| it.begin_update("db");
    follow(update, "db", &[(0, |_| {}, "probation"), (9999, |_| {}, "probation"), (10_000, |_| {}, "ready")]);
    follow(update, "db", &[(0, |_| {}, "probation"), (5, |it| it.fail("db", "a"), "failed db")]);
}

#[test]
fn a_service_without_a_node_fails_when_nothing_changes_any_more() {
    let slow: &[Moment] = &[
        (0, |_| {}, "pending db"),
        (10_000, |it| it.answer("a").table.version = (1, 1), "pending db"),
        (24_999, |_| {}, "pending db"),
        (25_000, |_| {}, "failed db"),
    ];
    follow(|it| it.unassign("db"), "", slow);
    follow(|it| it.unassign("db"), "", &[(0, |it| it.fail("db", "a"), "pending db"), (1000, |_| {}, "failed db")]);

    let leaderless: &[Moment] = &[
        (0, |it| it.catalog.serial = SERIAL + 1, "pending db"),
        (45_000, |_| {}, "pending db"),
        (45_001, |it| it.answer("a").is_leader = false, "failed db"),
    ];
    follow(|it| it.unassign("db"), "", leaderless);
}

#[test]
fn a_stop_on_a_silent_node_is_certain_only_when_no_voter_has_a_promise_for_it() {
    let promised: Change = |it| {
        it.silence("a");
        it.entry("a").drained = true;
        it.answer("b").promised.insert("db".to_owned(), "a".to_owned());
    };
    let rows: &[(&str, Change, &str, &str)] = &[
        ("wanted", |_| {}, "", ""),
        ("stopped", |it| it.service("db").stopped = true, "", "db@a"),
        ("removed", |it| it.catalog.services.clear(), "", "db@a"),
        ("drained", |it| it.entry("a").drained = true, "a", "db@a"),
        ("promised", promised, "", "db@a"),
        ("promised to a node that goes down", promised, "a", ""),
    ];
    for (case, change, going_down, expected) in rows {
        let cluster = Cluster::with(*change);
        let left = cluster.survey().unwanted(&cluster.catalog, Some(&set(going_down)));
        assert_eq!(joined(left.iter().map(|(name, node)| format!("{name}@{node}"))), *expected, "{case}");
    }
}

#[test]
fn an_adopted_service_waits_for_each_node_that_has_not_looked_for_it() {
    let cluster = Cluster::with(|it| {
        it.answer("b").serial = SERIAL - 1;
        it.answer("c").unconfirmed = set("db");
        it.silence("d");
        it.stop("e");
    });
    let names = ["db".to_owned()];
    assert_eq!(cluster.survey().unconfirmed(&cluster.catalog, &names), [("db", "b"), ("db", "c")]);
    assert_eq!(cluster.survey().silent_nodes_of(&cluster.catalog, "db"), ["d"]);
}
