//! Nodes that run tasks because their file asks for it, and that are added and removed with the load.

use muster_testkit::{PATIENCE, Sandbox, require_nodes, wait_for};

use crate::{Serving, new_sandbox};

fn nodes(sandbox: &Sandbox) -> Vec<String> {
    let status = sandbox.muster(&["status", "--json"]).json();
    let nodes = status["nodes"].as_array().into_iter().flatten();
    nodes.map(|node| node["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn nodes_of_a_group_that_works_run_tasks_and_end_them_before_they_leave() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("crew.yaml", "cluster: crew\ngroups:\n  desk:\n  hand: { count: 1..2, worker: true }\n");
    let serving = Serving::start(&sandbox, &[]);
    let assert_planned = |entry: &str| {
        let plan = sandbox.muster(&["plan", "crew.yaml", "--detailed-exitcode"]).exits(2);
        assert!(plan.stdout.contains(entry), "{plan}");
    };
    assert_planned("add worker hand: the nodes of this group take tasks of all queues");
    sandbox.muster(&["up", "crew.yaml"]).success();
    sandbox.muster(&["plan", "crew.yaml", "--detailed-exitcode"]).success();
    let where_it_ran = sandbox.muster(&["task", "submit", "--wait", "--", "hostname"]).success();
    assert_eq!(where_it_ran.stdout, "hand-1\n", "{where_it_ran}");
    let health = || sandbox.muster(&["explain", "worker/hand", "--json"]).json()["conditions"][0]["state"].clone();
    assert_eq!(health(), "healthy");
    // The socket on the node only gives access to tasks for workers.
    let ask = "curl -sS --unix-socket /run/muster/worker.sock http://muster/api/v1/tasks";
    let refused = sandbox.muster(&["exec", "hand-1", "--", "sh", "-c", ask]).success();
    assert!(refused.stdout.contains("has the role work"), "{refused}");

    // Tasks on a node that is being removed finish there.
    sandbox.muster(&["scale", "hand=2"]).success();
    let script = "until test -e /tmp/go; do sleep 0.1; done; hostname";
    sandbox.muster(&["task", "submit", "--label", "node=hand-2", "--", "sh", "-c", script]).success();
    wait_for("the task to begin", PATIENCE, || {
        sandbox.muster(&["task", "explain", "last"]).success().stdout.contains("on hand-2").then_some(())
    });
    let scaling = sandbox.start(&["scale", "hand=1", "--yes"]);
    wait_for("the node to be drained", PATIENCE, || {
        sandbox.muster(&["exec", "hand-2", "--", "test", "-e", "/run/muster/worker.off"]).code.eq(&0).then_some(())
    });
    sandbox.muster(&["exec", "hand-2", "--", "touch", "/tmp/go"]).success();
    sandbox.muster(&["task", "wait", "last"]).success();
    scaling.wait().success();
    assert_eq!(nodes(&sandbox), ["desk-1", "hand-1"]);

    // `explain` reports drained nodes. A node whose file no longer asks for a worker runs no more tasks.
    let explains = |words: &str| {
        wait_for(words, PATIENCE, || {
            sandbox.muster(&["task", "explain", "last"]).success().stdout.contains(words).then_some(())
        });
    };
    sandbox.muster(&["node", "drain", "hand-1"]).success();
    assert_eq!(health(), "inactive");
    sandbox.muster(&["task", "submit", "--label", "node=hand-1", "--", "hostname"]).success();
    explains("hand-1, which could take it, was drained or stopped");
    sandbox.muster(&["node", "resume", "hand-1"]).success();
    sandbox.muster(&["task", "wait", "last"]).success();
    sandbox.write("crew.yaml", "cluster: crew\ngroups:\n  desk:\n  hand: { count: 1..2, worker: { queues: [gpu] } }\n");
    assert_planned("update worker hand: the nodes of this group take tasks of the queue gpu");
    sandbox.write("crew.yaml", "cluster: crew\ngroups:\n  desk:\n  hand: { count: 1..2 }\n");
    assert_planned("remove worker hand");
    sandbox.muster(&["up", "crew.yaml"]).success();
    wait_for("the node's worker to leave", PATIENCE, || {
        let workers = sandbox.muster(&["task", "workers", "--json"]).success().json();
        workers["workers"].as_array().unwrap().is_empty().then_some(())
    });
    sandbox.muster(&["task", "submit", "--", "hostname"]).success();
    explains("was drained or stopped");
    serving.end().success();
}

#[test]
fn nodes_come_for_work_and_leave_when_there_is_none() {
    require_nodes();
    let sandbox = new_sandbox();
    let file = "cluster: tide\ngroups:\n  desk:\n  gate:\n  hand: { count: 0..2, scale: { by: queue, idle: 1s } }\n";
    sandbox.write("tide.yaml", file);
    let serving = Serving::start(&sandbox, &[]);
    sandbox.muster(&["up", "tide.yaml"]).success();
    assert_eq!(nodes(&sandbox), ["desk-1", "gate-1"]);
    // An excluded node neither holds the controller up, nor gets its edit from it.
    sandbox.write("tide.yaml", &file.replace("desk:", "desk: { files: { /etc/edited: new } }"));
    sandbox.muster(&["up", "tide.yaml", "--yes", "--limit", "!desk-1"]).success();
    let ran = sandbox.muster(&["task", "submit", "--wait", "--", "hostname"]).success();
    assert_eq!(ran.stdout, "hand-1\n", "{ran}");
    wait_for("the node to leave", PATIENCE, || (nodes(&sandbox) == ["desk-1", "gate-1"]).then_some(()));
    sandbox.muster(&["exec", "desk-1", "--", "test", "!", "-e", "/etc/edited"]).success();
    serving.end().success();
}
