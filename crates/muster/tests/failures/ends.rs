//! Tests the expiry of clusters.

use muster_testkit::{PATIENCE, Sandbox, Traces, program, require_nodes, scenarios, wait_for};

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}

fn clusters(sandbox: &Sandbox) -> Vec<serde_json::Value> {
    sandbox.muster(&["ls", "--json"]).success().json()["clusters"].as_array().unwrap().clone()
}

/// Waits until nothing is left, including the process that removed the cluster.
fn wait_for_the_end(sandbox: &Sandbox, before: &Traces) {
    wait_for("the cluster to end by itself", PATIENCE, || {
        before.difference(&sandbox.traces()).is_empty().then_some(())
    });
    assert!(clusters(sandbox).is_empty());
}

scenarios! {
    "ends.scenarios.md":
    a_plan_gives_the_whole_lifetime,
    an_expiry_stops_a_cluster_with_protected_data,
    an_idle_cluster_with_protected_data_stays_stopped,
}

/// Another container with the same state folder cannot see that the process has ended.
#[test]
fn a_command_that_has_ended_holds_no_lease() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", "cluster: brief\ngroups: { web: }\n");
    sandbox.muster(&["up"]).success();

    let database = rusqlite::Connection::open(sandbox.state().join("muster.db")).unwrap();
    let holder = database.query_row("SELECT holder FROM lease", (), |row| row.get::<_, Option<String>>(0));
    assert_eq!(holder, Ok(None));
}

#[test]
fn a_cluster_whose_time_is_up_is_removed_by_itself() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.muster(&["ls"]).success();
    let before = sandbox.traces();
    sandbox.write("cluster.yaml", "cluster: brief\nexpires: 3s\ngroups: { web: { count: 2 } }\n");
    let plan = sandbox.muster(&["plan"]).success().stdout;
    assert!(plan.contains("removed automatically 3.0 s after the last `muster up`"), "{plan}");
    let up = sandbox.muster(&["up"]).success().stderr;
    assert!(up.contains("muster extend brief 8h"), "{up}");
    wait_for_the_end(&sandbox, &before);
    let audit = sandbox.muster(&["audit", "brief"]).success().stdout;
    assert!(audit.contains("reaper: it expired at"), "{audit}");
    // Commands for the removed cluster report why it was removed.
    let gone = sandbox.muster(&["status", "brief"]).exits(1).stderr;
    assert!(gone.contains("it expired at"), "{gone}");
}

#[test]
fn a_cluster_that_is_prolonged_stays_and_one_process_looks_after_all() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.muster(&["ls"]).success();
    let before = sandbox.traces();
    for name in ["one", "two"] {
        let file = format!("{name}.yaml");
        sandbox.write(&file, &format!("cluster: {name}\nexpires: 8h\ngroups: {{ web: {{}} }}\n"));
        sandbox.muster(&["up", &file]).success();
    }
    let reapers = || {
        let traces = sandbox.traces();
        traces.names("process").into_iter().filter(|process| process.contains(" reaper ")).count()
    };
    assert_eq!(reapers(), 1);
    let ends =
        |name: &str| clusters(&sandbox).into_iter().find(|cluster| cluster["name"] == name).unwrap()["ends_at"].clone();
    let early = ends("one");
    sandbox.muster(&["extend", "one", "4h"]).success();
    assert!(ends("one").as_str().unwrap() > early.as_str().unwrap());
    sandbox.muster(&["extend", "one", "--forever"]).success();
    assert!(ends("one").is_null());
    let status = sandbox.muster(&["status", "two"]).success().stderr;
    assert!(status.contains("two will be removed") && status.contains("in 8 h"), "{status}");
    sandbox.muster(&["down", "two", "--yes"]).success();
    assert_eq!(reapers(), 0, "nothing is left for it to do");
    sandbox.muster(&["down", "one", "--yes"]).success();
    Traces::assert_same(&before, &sandbox.traces());
}

#[test]
fn a_cluster_that_nobody_uses_is_removed_and_one_at_work_is_not() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.muster(&["ls"]).success();
    let before = sandbox.traces();
    sandbox.write("cluster.yaml", "cluster: idle\nidle: 2s\ngroups: { web: {} }\n");
    sandbox.muster(&["up"]).success();
    // If the cluster were removed, this would exit with another code.
    sandbox.muster(&["exec", "web-1", "--", "sleep", "7"]).success();
    wait_for_the_end(&sandbox, &before);
    let audit = sandbox.muster(&["audit", "idle"]).success().stdout;
    assert!(audit.contains("it was last used at"), "{audit}");
}
