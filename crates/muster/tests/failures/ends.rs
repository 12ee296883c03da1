//! Tests the expiry of clusters.

use muster_testkit::{PATIENCE, Sandbox, Traces, require_nodes, wait_for};

fn sandbox() -> Sandbox {
    Sandbox::new(env!("CARGO_BIN_EXE_muster"))
}

fn clusters(place: &Sandbox) -> Vec<serde_json::Value> {
    place.muster(&["ls", "--json"]).success().json()["clusters"].as_array().unwrap().clone()
}

/// Waits until nothing is left, including the process that removed the cluster.
fn wait_for_the_end(place: &Sandbox, before: &Traces) {
    wait_for("the cluster to end by itself", PATIENCE, || before.difference(&place.traces()).is_empty().then_some(()));
    assert!(clusters(place).is_empty());
}

#[test]
fn a_cluster_whose_time_is_up_is_removed_by_itself() {
    require_nodes();
    let place = sandbox();
    place.muster(&["ls"]).success();
    let before = place.traces();
    place.write("cluster.yaml", "cluster: brief\nexpires: 3s\ngroups: { web: { count: 2 } }\n");
    let plan = place.muster(&["plan"]).success().stdout;
    assert!(plan.contains("removed automatically 3.0 s after the last `muster up`"), "{plan}");
    let up = place.muster(&["up"]).success().stderr;
    assert!(up.contains("muster extend brief 8h"), "{up}");
    wait_for_the_end(&place, &before);
    let audit = place.muster(&["audit", "brief"]).success().stdout;
    assert!(audit.contains("reaper: it expired at"), "{audit}");
    // Commands for the removed cluster report why it was removed.
    let gone = place.muster(&["status", "brief"]).exits(1).stderr;
    assert!(gone.contains("it expired at"), "{gone}");
}

#[test]
fn a_cluster_that_is_prolonged_stays_and_one_process_looks_after_all() {
    require_nodes();
    let place = sandbox();
    place.muster(&["ls"]).success();
    let before = place.traces();
    for name in ["one", "two"] {
        let file = format!("{name}.yaml");
        place.write(&file, &format!("cluster: {name}\nexpires: 8h\ngroups: {{ web: {{}} }}\n"));
        place.muster(&["up", &file]).success();
    }
    let reapers = || {
        let traces = place.traces();
        traces.names("process").into_iter().filter(|process| process.contains(" reaper ")).count()
    };
    assert_eq!(reapers(), 1);
    let ends =
        |name: &str| clusters(&place).into_iter().find(|cluster| cluster["name"] == name).unwrap()["ends_at"].clone();
    let early = ends("one");
    place.muster(&["extend", "one", "4h"]).success();
    assert!(ends("one").as_str().unwrap() > early.as_str().unwrap());
    place.muster(&["extend", "one", "--forever"]).success();
    assert!(ends("one").is_null());
    let status = place.muster(&["status", "two"]).success().stderr;
    assert!(status.contains("two will be removed") && status.contains("in 8 h"), "{status}");
    place.muster(&["down", "two", "--yes"]).success();
    assert_eq!(reapers(), 0, "nothing is left for it to do");
    place.muster(&["down", "one", "--yes"]).success();
    Traces::assert_same(&before, &place.traces());
}

#[test]
fn a_cluster_that_nobody_uses_is_removed_and_one_at_work_is_not() {
    require_nodes();
    let place = sandbox();
    place.muster(&["ls"]).success();
    let before = place.traces();
    place.write("cluster.yaml", "cluster: idle\nidle: 2s\ngroups: { web: {} }\n");
    place.muster(&["up"]).success();
    // If the cluster were removed, this would exit with another code.
    place.muster(&["exec", "web-1", "--", "sleep", "7"]).success();
    wait_for_the_end(&place, &before);
    let audit = place.muster(&["audit", "idle"]).success().stdout;
    assert!(audit.contains("it was last used at"), "{audit}");
}
