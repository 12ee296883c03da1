//! Tests the choice of voters and of the nodes to fence.

use super::{Change, Cluster, NODES, SERIAL, joined, set};
use crate::operator::{TooFewVoters, VoterRule};
use crate::{LEASE_MS, PORT, Stage, VoterId, Wait};

fn rule(count: usize, candidates: &str) -> VoterRule {
    let candidates = candidates.split(' ').map(str::to_owned).collect();
    VoterRule { count, candidates, lease_ms: LEASE_MS, port: PORT }
}

fn names<'a>(voters: impl IntoIterator<Item = &'a VoterId>) -> String {
    joined(voters.into_iter().map(|voter| voter.name.as_str()))
}

#[test]
fn voters_stay_while_they_have_their_machines_and_disks() {
    let rows: &[(&str, Change, VoterRule, &str)] = &[
        ("healthy", |_| {}, rule(3, "e d c b a"), "a b c"),
        ("silent", |it| it.silence("b"), rule(3, NODES), "a b c"),
        ("off for ever", |it| it.declare_off("b"), rule(3, NODES), "a c d"),
        ("new disk", |it| it.answer("a").disk = 2, rule(3, NODES), "b c a"),
        ("no machine", |it| it.node("a").machine = None, rule(3, NODES), "b c d"),
        ("no candidate", |_| {}, rule(3, "b c e"), "b c e"),
        ("a single voter is the best node", |_| {}, rule(1, "e a"), "e"),
        ("the best node is silent", |it| it.silence("e"), rule(1, "e a"), "a"),
        ("stand-ins for stopped nodes", |it| it.stop("d e"), rule(3, "a d e"), "a b c"),
    ];
    for (case, change, rule, expected) in rows {
        assert_eq!(names(&Cluster::with(*change).survey().choose_voters(rule).unwrap()), *expected, "{case}");
    }

    let cluster = Cluster::with(|it| it.silence("d e"));
    assert_eq!(cluster.survey().choose_voters(&rule(3, "a d e")), Err(TooFewVoters { available: 1 }));
}

#[test]
fn a_plan_names_voters_only_if_they_change() {
    let rows: &[(&str, Change, &str, Option<&str>)] = &[
        ("healthy", |_| {}, "", None),
        ("another node is replaced", |_| {}, "d", None),
        ("a voter is replaced", |_| {}, "a", Some("b c a")),
        ("first service", |it| it.catalog.services.clear(), "", Some("a b c")),
        ("other port", |it| it.catalog.port = 1, "", Some("a b c")),
        ("other lease", |it| it.catalog.voters.lease_ms = 1, "", Some("a b c")),
        ("interrupted change", |it| it.catalog.voters.stage = Stage::Closing, "", Some("a b c")),
    ];
    for (case, change, replaced, expected) in rows {
        let cluster = Cluster::with(*change);
        let planned = cluster.survey().planned_voters(&rule(3, NODES), &set(replaced), replaced.is_empty());
        assert_eq!(planned.map(joined).as_deref(), *expected, "{case}");
    }
}

#[test]
fn other_nodes_vote_if_the_majority_would_leave() {
    let rows: &[(&str, Change, &str, Option<&str>)] = &[
        ("a majority remains", |_| {}, "a", None),
        ("three remain", |_| {}, "a b", Some("c d e")),
        ("two remain", |_| {}, "a b e", Some("c")),
        ("none remains", |_| {}, NODES, None),
        ("one is silent already", |it| it.silence("b"), "a", Some("c d e")),
        ("an isolated node does not count", |it| it.answer("c").is_isolated = true, "a", Some("b d e")),
        ("interrupted change", |it| it.catalog.voters.stage = Stage::Closing, "a", Some("a b c")),
    ];
    for (case, change, leaving, expected) in rows {
        let members = Cluster::with(*change).survey().voters_without(&set(leaving));
        assert_eq!(members.as_ref().map(names).as_deref(), *expected, "{case}");
    }
}

#[test]
fn a_voter_has_retired_only_if_it_cannot_act_on_an_old_catalog() {
    let rows: &[(&str, Change, &str)] = &[
        ("all have the catalog", |_| {}, ""),
        ("old catalog", |it| it.answer("b").serial = SERIAL - 1, "b"),
        ("silent", |it| it.silence("a c"), "a c"),
        ("stopped", |it| it.stop("a"), "a"),
        ("off for ever", |it| it.declare_off("a"), ""),
        ("its machine has another disk", |it| it.answer("a").disk = 2, ""),
        (
            "another machine has its name",
            |it| {
                it.answer("a").disk = 2;
                it.node("a").machine = Some("new".to_owned());
            },
            "a",
        ),
    ];
    for (case, change, expected) in rows {
        let cluster = Cluster::with(*change);
        assert_eq!(names(cluster.survey().unretired(&cluster.catalog.voters, SERIAL)), *expected, "{case}");
    }
}

#[test]
fn a_restarted_voter_is_awaited_only_if_the_majority_needs_it() {
    let mut cluster = Cluster::with(|it| it.answer("b").is_recovering = true);
    assert!(!cluster.survey().needs_restarted_voters(&set("")));
    assert!(cluster.survey().needs_restarted_voters(&set("a")));
    cluster.unassign("db");
    assert!(!cluster.survey().needs_restarted_voters(&set("a")));
}

#[test]
fn a_node_is_fenced_only_if_no_majority_can_do_without_that() {
    let rows: &[(&str, Change, &str, &str)] = &[
        ("nobody waits", |_| {}, "", ""),
        ("two others can grant the lease", |_| {}, "a", ""),
        ("a majority waits", |_| {}, "a b", "e"),
        ("the majority needs the waiting voter", |it| it.silence("c"), "a", "e"),
        ("an isolated voter does not count", |it| it.answer("a").is_isolated = true, "a", ""),
        ("no majority answers", |it| it.silence("b c"), "a", ""),
    ];
    for (case, change, waiting, expected) in rows {
        let mut cluster = Cluster::with(*change);
        for voter in set(waiting) {
            let wait = Wait { nodes: vec!["e".to_owned()], needs_fencing: true };
            cluster.answer(&voter).waits.insert("db".to_owned(), wait);
        }
        assert_eq!(joined(cluster.survey().nodes_to_fence()), *expected, "{case}");
    }

    let cluster = Cluster::with(|it| it.silence("c"));
    assert_eq!(["c", "d", "a"].map(|node| cluster.survey().has_majority_without(&set(node))), [true, true, false]);
}
