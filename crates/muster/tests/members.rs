//! The gossip of clusters, with the whole program: members, orders for programs on nodes, keys, and reports about nodes
//! that others cannot reach.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::collections::HashSet;

use muster_testkit::services::NodeProcesses;
use muster_testkit::{PATIENCE, Sandbox, program, require_nodes, wait_for};
use nix::sys::signal::Signal;
use serde_json::Value;

const FILE: &str = r#"cluster: circle
gossip: { port: 7400, metrics_port: 9400 }
on:
  "user:deploy": 'echo "$SERF_SELF_NAME $SERF_USER_EVENT $(cat)" >> /srv/deployed'
  "query:long": seq 1 2000
groups:
  head:
    on: { "query:who": 'echo "{{ node.name }}: $(cat)"' }
  web:
    count: 3
    tags: { colour: green }
    recipe: hello
    on:
      "query:who": |
        #!/usr/bin/perl
        print "perl on $ENV{SERF_SELF_NAME}";
"#;

fn new_sandbox() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", FILE);
    sandbox.muster(&["up"]).success();
    sandbox
}

/// The status of each member, as seen by one of them.
fn statuses(sandbox: &Sandbox, via: &str) -> Vec<(String, String)> {
    let members = sandbox.muster(&["gossip", "members", "--via", via, "--json"]).success().json();
    let text = |member: &Value, key: &str| member[key].as_str().unwrap().to_owned();
    members["members"].as_array().unwrap().iter().map(|m| (text(m, "name"), text(m, "status"))).collect()
}

#[expect(clippy::print_stderr, reason = "shown if the test fails")]
fn all_see_all(sandbox: &Sandbox) {
    let nodes = ["head-1", "web-1", "web-2", "web-3"];
    let mut shown = HashSet::new();
    wait_for("all to see all alive", PATIENCE, || {
        let sees = |via: &&'static str| {
            let seen = statuses(sandbox, via);
            if shown.insert((*via, seen.clone())) {
                eprintln!("{via} sees {seen:?}");
            }
            seen.len() == nodes.len() && seen.iter().all(|(_, status)| status == "alive")
        };
        nodes.iter().all(sees).then_some(())
    });
}

#[test]
fn nodes_that_start_again_and_new_ones_form_one_ring() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", &FILE.replace("count: 3", "count: 1"));
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["stop", "--yes"]).success();
    sandbox.write("cluster.yaml", FILE);
    sandbox.muster(&["up", "--yes"]).success();
    all_see_all(&sandbox);
}

/// Two stopped nodes that have no address of each other.
fn stopped_strangers() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", "cluster: pair\ngroups:\n  a: { count: 2 }\n");
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["stop", "--yes"]).success();
    for machine in fs_err::read_dir(sandbox.state().join("clusters/pair/local/machines")).unwrap() {
        let folder = machine.unwrap().path().join("upper/var/lib/muster");
        let mut setup: Value = serde_json::from_slice(&fs_err::read(folder.join("gossip.json")).unwrap()).unwrap();
        setup["contacts"].as_array_mut().unwrap().clear();
        fs_err::write(folder.join("gossip.json"), setup.to_string()).unwrap();
        fs_err::write(folder.join("members"), "").unwrap();
    }
    sandbox
}

#[test]
fn running_nodes_in_separate_rings_are_joined() {
    require_nodes();
    let sandbox = stopped_strangers();
    sandbox.muster(&["node", "start", "a-1"]).success();
    let first = NodeProcesses::of(&sandbox, "a-1");
    first.signal(Signal::SIGSTOP, |_, _| true);
    let started = sandbox.muster(&["node", "start", "a-2"]);
    first.signal(Signal::SIGCONT, |_, _| true);
    started.success();
    let shown = sandbox.muster(&["up", "--yes"]).success();
    assert!(format!("{}{}", shown.stdout, shown.stderr).contains("it is in a separate gossip ring"), "{shown:?}");
    for node in ["a-1", "a-2"] {
        assert_eq!(statuses(&sandbox, node).len(), 2, "{node}");
    }
}

#[test]
fn started_nodes_that_have_not_found_each_other_are_joined() {
    require_nodes();
    // Without addresses to try, they look like nodes whose first attempt is still under way.
    let sandbox = stopped_strangers();
    sandbox.muster(&["up", "--yes"]).success();
    for node in ["a-1", "a-2"] {
        assert_eq!(statuses(&sandbox, node).len(), 2, "{node}");
    }
}

#[test]
fn up_waits_for_a_node_whose_seed_nodes_do_not_answer() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    let file = |count: u8| format!("cluster: pair\ngroups:\n  a: {{ count: {count} }}\n");
    // The address that the second node will get.
    let route = |verb| sandbox.muster(&["exec", "a-1", "--", "ip", "route", verb, "blackhole", "10.77.0.3"]).success();
    sandbox.write("cluster.yaml", &file(1));
    sandbox.muster(&["up"]).success();
    route("add");
    sandbox.write("cluster.yaml", &file(2));
    let up = sandbox.start(&["up", "--yes"]);
    wait_for("the reason", PATIENCE, || up.stderr().contains("its seed nodes do not answer").then_some(()));
    route("del");
    up.wait().success();
    assert_eq!(statuses(&sandbox, "a-2").len(), 2);
}

#[test]
fn programs_on_nodes_take_orders_of_operators_and_answer() {
    require_nodes();
    let sandbox = new_sandbox();
    // Right after `up`, all members are listed.
    let shown = sandbox.muster(&["gossip", "members", "colour=green"]).success().stdout;
    assert_eq!(shown.matches("group=web,recipe=hello").count(), 3, "{shown}");
    all_see_all(&sandbox);
    // An event reaches each of its target nodes once.
    sandbox.muster(&["gossip", "event", "deploy", "v7", "--nodes", "web-[1-2]"]).success();
    let deployed = |node: &str| sandbox.muster(&["exec", node, "--", "cat", "/srv/deployed"]);
    for node in ["web-1", "web-2"] {
        let reported = wait_for("the event", PATIENCE, || Some(deployed(node)).filter(|output| output.code == 0));
        assert_eq!(reported.stdout, format!("{node} deploy v7\n"));
    }
    // Queries end when all nodes have answered, which takes longer with a busy disk, because nodes store accepted orders.
    // Long answers are complete.
    let answers = sandbox.muster(&["gossip", "query", "who", "hi", "--timeout", "60s"]).success().stdout;
    assert_eq!(answers, "head-1  head-1: hi\nweb-1   perl on web-1\nweb-2   perl on web-2\nweb-3   perl on web-3\n");
    let long =
        sandbox.muster(&["gossip", "query", "long", "--nodes", "web-3", "--timeout", "60s", "--json"]).success().json();
    assert!(long["answers"][0]["answer"]["text"].as_str().unwrap().ends_with("\n1999\n2000\n"), "{long}");
    let nobody = sandbox.muster(&["gossip", "query", "other", "--timeout", "60s"]).exits(1);
    assert!(nobody.stderr.contains("query:other"), "{nobody}");
    deployed("web-3").exits(1);
    sandbox.muster(&["gossip", "reachability"]).success();
    // Tags from the cluster file can only be changed there.
    sandbox.muster(&["gossip", "tags", "web-1", "--set", "session=on"]).success();
    let refused = sandbox.muster(&["gossip", "tags", "web-1", "--set", "colour=red"]).exits(1);
    assert!(refused.stderr.contains("cluster file"), "{refused}");
    let tagged = || sandbox.muster(&["gossip", "members", "session=on"]).code == 0;
    wait_for("the tag", PATIENCE, || tagged().then_some(()));
    // Metrics, through the agent's own API and at the port in the cluster file.
    let figures = sandbox.muster(&["gossip", "info", "web-1", "--metrics"]).success().stdout;
    assert!(figures.contains("members{status=\"alive\"} 4"), "{figures}");
    let get = "exec 3<>/dev/tcp/127.0.0.1/9400; printf 'GET /metrics HTTP/1.0\\r\\n\\r\\n' >&3; cat <&3";
    let shown = sandbox.muster(&["exec", "web-1", "--", "bash", "-c", get]).success().stdout;
    assert!(shown.contains("detection_seconds"), "{shown}");
    // All nodes get a new key, and the old one is removed; new nodes get the new one.
    sandbox.muster(&["gossip", "keys", "rotate"]).success();
    let keys = sandbox.muster(&["gossip", "keys", "list", "--json"]).success().json();
    assert_eq!(
        (keys["keys"].as_array().unwrap().len(), &keys["keys"][0]["encrypting"]),
        (1, &Value::from(4)),
        "{keys}"
    );
    sandbox.muster(&["node", "replace", "web-2", "--yes"]).success();
    all_see_all(&sandbox);
    assert!(sandbox.muster(&["plan"]).success().stdout.contains("Nothing to do"));
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
#[ignore = "soak long"]
fn peer_reports_are_shown_and_members_reconnect() {
    require_nodes();
    let sandbox = new_sandbox();
    all_see_all(&sandbox);
    let filter = |rule: &str| {
        let script =
            format!("nft add table inet t; nft 'add chain inet t c {{ type filter hook input priority 0; }}'; {rule}");
        sandbox.muster(&["exec", "web-3", "--", "sh", "-ec", &script]).success();
    };
    // UDP packets are lost, but TCP works: the node stays alive, and the problem is reported.
    filter("nft add rule inet t c udp dport 7400 drop");
    let cause = wait_for("the doubt", PATIENCE, || {
        let reported = sandbox.muster(&["explain", "web-3", "--json"]).success().json();
        reported["cause"].as_str().filter(|cause| cause.contains("by TCP but not by UDP")).map(str::to_owned)
    });
    assert!(cause.contains("packets"), "{cause}");
    assert!(sandbox.muster(&["status"]).success().stdout.contains("TCP but not by UDP"));
    // Disconnected from the other nodes, but not from the controlling machine.
    filter("nft add rule inet t c tcp dport 7400 drop; nft add rule inet t c tcp sport 7400 drop");
    let drift = wait_for("the others to miss it", PATIENCE, || {
        let drift = sandbox.muster(&["drift", "--json"]).success().json();
        let findings = drift["findings"].as_array().unwrap().clone();
        findings
            .into_iter()
            .find(|found| found["node"] == "web-3" && found["what"].as_str().unwrap().contains("3 failed"))
    });
    assert_eq!(drift["level"], "membership");
    sandbox.muster(&["exec", "web-3", "--", "nft", "delete", "table", "inet", "t"]).success();
    all_see_all(&sandbox);
    // All nodes are stopped and started again, and find each other without help.
    sandbox.muster(&["stop"]).success();
    sandbox.muster(&["start"]).success();
    all_see_all(&sandbox);
    // A removed node is not reported as failed.
    let smaller = FILE.replace("count: 3", "count: 2");
    sandbox.write("cluster.yaml", &smaller);
    sandbox.muster(&["up", "--yes"]).success();
    let gone = wait_for("the farewell", PATIENCE, || {
        statuses(&sandbox, "web-1").into_iter().find(|(name, status)| name == "web-3" && status != "alive")
    });
    assert_eq!(gone.1, "left");
    sandbox.muster(&["down", "--yes"]).success();
}
