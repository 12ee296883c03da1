//! The recipe `gislab`: a cluster whose members are Muster's own agents with the event handlers of GIS.lab.

use muster_testkit::PATIENCE;
use muster_testkit::{Output, Sandbox, Traces, guide, program, require_nodes, wait_for};

const CLUSTER: &str = "cluster: lab
vars:
  handlers: [{ on: 'query:where', run: hostname }]
groups:
  server: { recipe: gislab/server }
  client: { recipe: gislab/client, count: 2..4 }
";

fn on(sandbox: &Sandbox, node: &str, line: &str) -> Output {
    // A login shell: on nodes that use the machine's own /usr, only that finds the program.
    sandbox.muster(&["exec", node, "--", "sh", "-lc", line])
}

/// Waits until a command on the server prints the expected text.
fn until(sandbox: &Sandbox, line: &str, expected: &str) {
    wait_for(&format!("{expected:?} of {line}"), PATIENCE, || {
        let said = on(sandbox, "server-1", line);
        (said.code == 0 && said.stdout.trim() == expected).then_some(())
    });
}

const ALIVE: &str = "gislab-cluster members -tag role=client -status=alive | awk '{printf \"%s \", $1}'";
const WORKERS: &str = "wc -l < /etc/gislab/workers";

#[test]
fn machines_follow_the_events_of_gis_lab() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    let before = sandbox.traces();
    sandbox.write("cluster.yaml", CLUSTER);
    sandbox.muster(&["up", "--yes"]).success();
    until(&sandbox, ALIVE, "client-1 client-2");
    until(&sandbox, WORKERS, "2");
    let said = on(&sandbox, "server-1", "gislab-cluster query where").success().stdout;
    for name in ["client-1", "client-2"] {
        assert!(said.contains(&format!("Response from '{name}': {name}")), "{said}");
    }
    let keys = on(&sandbox, "client-1", "serf keys -list").success().stdout;
    assert!(keys.contains("[3/3]"), "{keys}");

    // Other accounts get neither the key nor a way to give orders.
    for order in ["keys -list", "event shutdown"] {
        let refused = on(&sandbox, "client-1", &format!("/run/muster/bin/muster compat serf {order}")).exits(1);
        assert!(refused.stderr.contains("requires authentication"), "{refused}");
    }
    on(&sandbox, "client-1", "stat -c %a /etc/gislab/agent.json /etc/gislab/keyring.json | uniq | grep -x 600")
        .success();

    // A user logs in: the tag reaches all members, and that machine ignores a reboot event for all.
    on(&sandbox, "client-2", "gislab-session start eva").success();
    until(
        &sandbox,
        "gislab-cluster members -tag session-active=.+ | awk '{print $1, $4}' | cut -d, -f1-3",
        "client-2 role=client,session-active=eva,worker=yes",
    );
    on(&sandbox, "client-2", "gislab-agent restart").success();
    until(&sandbox, "gislab-cluster members -status=alive -tag session-active=eva | awk '{print $1}'", "client-2");
    let boot = |node: &str| on(&sandbox, node, "stat -c %Y /proc/1").success().stdout;
    let (first, second) = (boot("client-1"), boot("client-2"));
    let sent = on(&sandbox, "server-1", "gislab-cluster event -coalesce=false reboot 'client-2, nobody'").success();
    assert!(sent.stderr.contains("client-2 skips the reboot while the session of eva is active"), "{sent}");
    on(&sandbox, "server-1", "gislab-cluster event -coalesce=false reboot").success();
    wait_for("the reboot of client-1", PATIENCE, || {
        let said = on(&sandbox, "client-1", "stat -c %Y /proc/1");
        (said.code == 0 && said.stdout != first).then_some(())
    });
    // It is a member again without being configured again.
    until(&sandbox, ALIVE, "client-1 client-2");
    assert_eq!(boot("client-2"), second, "a session was running");
    on(&sandbox, "client-2", "gislab-session end").success();
    until(&sandbox, "gislab-cluster members -tag session-active=.+", "");

    // A client is shut down: the load balancer continues without it.
    on(&sandbox, "server-1", "gislab-cluster event -coalesce=false shutdown client-2").success();
    until(&sandbox, ALIVE, "client-1");
    until(&sandbox, WORKERS, "1");
    sandbox.muster(&["down", "--yes"]).success();
    Traces::assert_same(&before, &sandbox.traces());
}

#[test]
#[ignore = "soak long"]
fn the_commands_of_the_guide_work() {
    require_nodes();
    let sandbox = Sandbox::new(program!()).with_images();
    guide::run(&sandbox, include_str!("../../../../docs/guides/serf.md"));
}
