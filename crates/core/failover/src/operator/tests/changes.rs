//! Tests the order in which services are edited, moved and stopped.

use super::{Change, Cluster, joined, program, set};
use crate::operator::{EditReason, Edits, NodeChanges};
use crate::{Definition, Kind};

#[test]
fn only_new_programs_and_rules_interrupt_a_service() {
    let rows: &[(Change, Option<EditReason>, bool)] = &[
        (|_| {}, None, false),
        (|it| it.catalog.services.clear(), Some(EditReason::New), false),
        (|it| it.begin_update("db"), Some(EditReason::UnfinishedUpdate), true),
        (|it| it.service("db").definition = program("other"), Some(EditReason::Program), true),
        (|it| it.service("db").definition.rules.priority = 1, Some(EditReason::Rules), true),
        (|it| it.service("db").definition.watch_ms = Some(1), Some(EditReason::Settings), false),
        (|it| it.service("db").from_file = false, Some(EditReason::NowInFile), false),
    ];
    for (change, expected, interrupts) in rows {
        let reason = EditReason::of(Cluster::with(*change).catalog.services.get("db"), &program("old"));
        assert_eq!((reason, reason.is_some_and(EditReason::interrupts)), (*expected, *interrupts));
    }
}

#[test]
fn rules_change_at_once_and_programs_afterwards() {
    let mut cluster = Cluster::with(|it| {
        it.run("gone", "b");
        it.run("web@1", "c");
        it.service("web@1").stopped = true;
    });
    let mut db = program("new");
    db.rules.priority = 5;
    let edits = Edits::from([
        ("db".to_owned(), Some(db.clone())),
        ("gone".to_owned(), None),
        ("web@2".to_owned(), Some(program("old"))),
    ]);

    let edited = cluster.catalog.take_edits(&edits);
    assert_eq!(joined(cluster.catalog.services.keys()), "db web@1 web@2");
    assert_eq!(edited.added, set("web@2"));
    assert!(cluster.service("web@2").stopped, "a user has stopped all copies");
    assert_eq!(cluster.service("db").definition, Definition { program: program("old").program, ..db.clone() });
    assert_eq!(edited.updates, [("db".to_owned(), db)]);
}

#[test]
fn a_failed_copy_is_rolled_back_before_those_that_were_updated_earlier() {
    let cluster = Cluster::with(|it| {
        for (copy, node) in [("web@1", "a"), ("web@2", "b"), ("web@3", "c")] {
            it.run(copy, node);
        }
        it.service("web@1").definition = program("new");
        it.begin_update("web@2");
    });
    assert_eq!(cluster.catalog.rollback_order("web@2"), ["web@2", "web@1"]);
    assert_eq!(cluster.catalog.rollback_order("web@1"), ["web@1"]);
}

#[test]
fn the_new_services_beside_an_adopted_unit_are_held() {
    let cluster = Cluster::with(|it| {
        it.run("app", "a");
        it.run("other", "b");
        it.service("db").definition = Definition::new(Kind::Unit { name: "db.service".to_owned() });
        it.service("app").definition.rules.with = Some("db".to_owned());
    });
    let adoption = cluster.catalog.adoption(&set("app db other"));
    assert_eq!(adoption.adopted, ["db"]);
    assert_eq!(adoption.held, set("app db"));
}

#[test]
fn services_pause_before_those_that_they_need_and_a_stopped_one_stays_stopped() {
    let mut cluster = Cluster::with(|it| {
        it.run("app", "b");
        it.run("idle", "c");
        it.service("app").definition.rules.after = vec!["db".to_owned()];
        it.service("idle").stopped = true;
    });
    assert_eq!(cluster.catalog.pause_unneeded(&set("app db idle")), set("app idle"));
    assert!(cluster.service("app").stopped && !cluster.service("db").stopped);
    assert_eq!(cluster.catalog.pause_unneeded(&set("db")), set("db"));

    cluster.catalog.end_pauses();
    assert_eq!(["app", "db", "idle"].map(|name| cluster.service(name).stopped), [false, false, true]);
}

#[test]
fn a_service_moves_if_a_node_in_service_can_run_it() {
    // The results are the services that restart, that stay stopped, and that the command pauses.
    let rows: &[(&str, Change, &str, [&str; 3])] = &[
        ("another node", |_| {}, "b", ["", "", ""]),
        ("its node", |_| {}, "a", ["db", "", ""]),
        ("its only node", |it| it.service("db").allowed = set("a"), "a", ["", "db", ""]),
        ("the others are silent", |it| it.silence("b c d e"), "a", ["", "db", ""]),
        ("the last one is drained", |it| it.node("e").is_drained = true, "a b c d", ["", "db", ""]),
        ("services on two nodes", |it| it.run("web", "b"), "a b", ["db web", "", "db web"]),
    ];
    for (case, change, nodes, expected) in rows {
        let cluster = Cluster::with(*change);
        let after = cluster.survey().vacating(cluster.catalog.clone(), &set(nodes));
        let evacuation = cluster.survey().evacuation(&after, &set(nodes));
        let found = [evacuation.restarting(), evacuation.interrupted(), evacuation.paused_first()];
        assert_eq!(found.map(joined), *expected, "{case}");
    }
}

#[test]
fn the_node_of_a_service_is_replaced_last_if_only_new_machines_can_take_over() {
    let rows: &[(&str, Change, &str, &str)] = &[
        ("all its nodes", |_| {}, "a b", "a"),
        ("one of its nodes stays", |_| {}, "a", ""),
        ("it has no other node", |it| it.service("db").allowed = set("a"), "a b", ""),
        ("its node has failed", |it| it.silence("a"), "a b", ""),
        ("the node that stays is not ready", |it| it.node("b").is_ready = false, "a c", ""),
    ];
    for (case, change, replaced, expected) in rows {
        let mut cluster = Cluster::with(|it| it.service("db").allowed = set("a b"));
        change(&mut cluster);
        let changes = NodeChanges { lost: set(replaced), replaced: set(replaced), changed: set(replaced) };
        let last = cluster.survey().last_round(&cluster.catalog, &cluster.catalog, &changes, &Edits::new());
        assert_eq!(joined(last.nodes), *expected, "{case}");
    }
}

#[test]
fn a_rollout_watches_running_services_and_updates_only_their_programs() {
    let mut moved = program("new");
    moved.rules.priority = 1;
    let rows = [
        ("no edit", None, ("db", "", false)),
        ("program", Some(Some(program("new"))), ("", "db", false)),
        ("program and rules", Some(Some(moved)), ("", "db", true)),
        ("removal", Some(None), ("", "", true)),
    ];
    for (case, edit, expected) in rows {
        let edits: Edits = edit.into_iter().map(|edit| ("db".to_owned(), edit)).collect();
        let found = Cluster::with(|_| {}).survey().services_in_rollout(&edits);
        let (watched, updates) = (joined(found.watched.keys()), joined(found.updates.keys()));
        assert_eq!((watched.as_str(), updates.as_str(), found.has_other_edits), expected, "{case}");
    }
}
