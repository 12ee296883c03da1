//! Fault injection with a temporary copy of a cluster, of which nothing is left.

use std::time::Duration;

use muster_testkit::{Sandbox, Traces, program, require_nodes};
use nix::sys::signal::Signal;

fn new_sandbox() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", "cluster: mine\ngroups:\n  web: { count: 3, recipe: hello }\n");
    // Creates the state before the first comparison.
    sandbox.muster(&["ls"]).success();
    sandbox
}

#[test]
fn a_copy_comes_back_from_trouble_and_goes() {
    require_nodes();
    let sandbox = new_sandbox();
    let before = sandbox.traces();
    let dry = sandbox.muster(&["chaos", "--seed", "7", "--duration", "6s", "--dry-run", "--json"]).success().json();
    let said = sandbox.muster(&["chaos", "--seed", "7", "--duration", "6s", "--json"]).success().json();
    assert_eq!(dry["faults"], said["faults"], "the seed determines the faults");
    let verdict = &said["verdict"];
    assert_eq!(
        (&verdict["converged"], verdict["nodes"].as_array().unwrap().len()),
        (&serde_json::json!(true), 3),
        "{said}"
    );
    assert!(verdict["nodes"].as_array().unwrap().iter().all(|node| node["missing"] == ""), "{said}");
    assert!(verdict["controller"]["begun"].as_u64().unwrap() > 0, "{said}");
    Traces::assert_same(&before, &sandbox.traces());
}

#[test]
fn an_interrupted_trial_leaves_nothing() {
    require_nodes();
    let sandbox = new_sandbox();
    let before = sandbox.traces();
    let mut running = sandbox.start(&["chaos", "--seed", "1", "--jsonl"]);
    running.wait_line(Duration::from_mins(1), |line| line.contains("\"chaos\"")).unwrap();
    running.signal(Signal::SIGINT);
    let ended = running.wait().exits(130);
    assert!(ended.stderr.contains("Stopping the test and removing the copy"), "{ended}");
    Traces::assert_same(&before, &sandbox.traces());
}
