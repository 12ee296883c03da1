//! Clusters are created, edited, interrupted and started again.

use muster_testkit::{PATIENCE, Sandbox, Traces, require_nodes, scenarios};

fn quickstart() -> String {
    fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/quickstart.yaml")).unwrap()
}

fn new_sandbox() -> Sandbox {
    Sandbox::new(muster_testkit::program!())
}

scenarios! {
    "lifecycle.scenarios.md":
    a_second_up_changes_nothing_and_says_so,
    an_edit_touches_only_what_it_changes,
    a_failing_step_stops_its_node_and_says_which_line,
}

#[test]
fn quickstart_comes_up_sees_its_peers_and_leaves_nothing() {
    require_nodes();
    let sandbox = Sandbox::new(muster_testkit::program!());
    let file = sandbox.write("quickstart.yaml", &quickstart());
    let file = file.to_str().unwrap();
    let before = sandbox.traces();
    let up = sandbox.muster(&["up", "--json", file]).success().json();
    let nodes = up["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 3, "{up}");
    assert!(nodes.iter().all(|node| node["phase"] == "ready"), "{up}");
    let during = sandbox.traces();
    assert!(during.number("process") >= 4 && during.number("namespace") > before.number("namespace"));
    for node in nodes {
        let name = node["name"].as_str().unwrap();
        // The page that the recipe writes, and the host names that every node knows.
        let page = sandbox.muster(&["exec", name, "--", "cat", "/etc/hello"]).success().stdout;
        for peer in nodes {
            let (peer, address) = (peer["name"].as_str().unwrap(), peer["addresses"][0].as_str().unwrap());
            assert!(page.contains(peer) && page.contains(address), "{name} does not see {peer}: {page}");
            let found = sandbox.muster(&["exec", name, "--", "getent", "hosts", peer]).success().stdout;
            assert!(found.starts_with(address), "{name} finds {peer} at {found}");
        }
    }
    sandbox.muster(&["status", "--json"]).success();
    sandbox.muster(&["down", "--yes", "quickstart"]).success();
    Traces::assert_same(&before, &sandbox.traces());
    let list = sandbox.muster(&["ls", "--json"]).success().json();
    assert_eq!(list["clusters"].as_array().unwrap().len(), 0, "{list}");
}

/// The group `name` with this cloud-config and count, on the local provider.
fn file(count: u32, cloud_init: &str) -> String {
    let block: String = cloud_init.lines().fold(String::new(), |text, line| text + "      " + line + "\n");
    format!("cluster: life\ngroups:\n  web:\n    count: {count}\n    cloud_init: |\n{block}")
}

#[test]
fn an_interrupted_up_says_how_to_resume_and_does() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", &file(1, "runcmd:\n  - until test -e /srv/go; do sleep 0.05; done"));
    let interrupt = |times: usize| {
        let mut running = sandbox.start(&["up", "--jsonl"]);
        let configuring = |line: &str| line.contains("runcmd[0]");
        running.wait_line(std::time::Duration::from_mins(1), configuring).unwrap();
        for _ in 0..times {
            running.signal(nix::sys::signal::Signal::SIGINT);
            // The second signal is only distinct once the first one has been handled.
            muster_testkit::wait_for("the answer to the signal", PATIENCE, || {
                (!running.is_running() || running.stderr().contains("Resume with")).then_some(())
            });
        }
        running.wait().exits(130)
    };
    assert!(interrupt(1).stderr.contains("muster up cluster.yaml"));
    interrupt(2);
    let held = sandbox.muster(&["status", "--json"]).exits(1).json();
    assert_eq!(held["nodes"].as_array().unwrap().len(), 1, "{held}");
    sandbox.muster(&["exec", "*", "--", "sh", "-c", "touch /srv/go"]).success();
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn stopped_and_killed_nodes_are_started_again() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", &file(2, "write_files:\n  - path: /srv/kept\n    content: x"));
    sandbox.muster(&["up"]).success();
    // PID 1 of a node treats this as a shutdown.
    drop(sandbox.muster(&["exec", "web-1", "--", "kill", "-TERM", "1"]));
    let stopped = muster_testkit::wait_for("web-1 to be down", PATIENCE, || {
        let status = sandbox.muster(&["status", "--json"]).json();
        (status["nodes"][0]["phase"] == "stopped").then_some(status)
    });
    assert_eq!(stopped["nodes"][1]["phase"], "ready", "{stopped}");
    let plan = sandbox.muster(&["plan"]).success().stdout;
    assert!(plan.contains("start"), "{plan}");
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["exec", "*", "--", "test", "-e", "/srv/kept"]).success();
    sandbox.muster(&["down", "--yes"]).success();
}
