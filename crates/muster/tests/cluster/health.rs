//! Health of existing nodes: all commands see failures, `up` repairs them, and data is only lost if the node is named.

use muster_testkit::{Sandbox, program, require_nodes};

/// A node that is healthy while its service, simulated by a file, exists. Its reload starts the service.
const SERVICE: &str = r"cluster: care
groups:
  db:
    count: 1..2
    keep: true
    cloud_init:
      write_files: [{ path: /etc/service.conf, content: one }]
      runcmd: [touch /srv/data]
      muster:
        reload: [{ name: service, files: [/etc/service.conf], command: cp /etc/service.conf /srv/service }]
    health: { command: test -e /srv/service, for: 200ms, timeout: 20s }
";

/// Creates the cluster with both nodes.
fn prepared_sandbox() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", SERVICE);
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["scale", "db=2"]).success();
    sandbox
}

fn machines(sandbox: &Sandbox) -> Vec<String> {
    let status = sandbox.muster(&["status", "--json"]).json();
    status["nodes"].as_array().unwrap().iter().map(|node| node["id"].to_string()).collect()
}

#[test]
fn a_service_that_died_is_seen_by_all_commands_and_started_by_up() {
    require_nodes();
    let sandbox = prepared_sandbox();
    let before = machines(&sandbox);
    sandbox.muster(&["status"]).success();
    sandbox.muster(&["exec", "db-2", "--", "rm", "/srv/service"]).success();
    let status = sandbox.muster(&["status"]).exits(3).stdout;
    assert!(status.contains("a health check fails: command test -e /srv/service"), "{status}");
    let explained = sandbox.muster(&["explain", "db-2"]).success().stdout;
    assert!(explained.contains("failed") && explained.contains("`muster up` runs its reloads again"), "{explained}");
    sandbox.muster(&["drift", "--detailed-exitcode"]).exits(2);
    let plan = sandbox.muster(&["plan", "--detailed-exitcode"]).exits(2).stdout;
    assert!(plan.contains("db-2  configure: a health check fails: command test -e"), "{plan}");
    let up = sandbox.muster(&["up"]).success();
    assert!(up.stderr.contains("a health check fails"), "{up}");
    assert_eq!(machines(&sandbox), before);
    sandbox.muster(&["exec", "db-2", "--", "test", "-e", "/srv/service"]).success();
    assert!(sandbox.muster(&["plan", "--detailed-exitcode"]).success().stdout.contains("Nothing to do"));
    // Scripts need not know which commands ask for confirmation.
    sandbox.muster(&["stop", "--yes"]).success();
    let start = sandbox.muster(&["start", "--yes"]).success();
    assert!(!start.stderr.contains("warning"), "{start}");
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn machines_that_hold_data_go_by_name_only() {
    require_nodes();
    let sandbox = prepared_sandbox();
    let before = machines(&sandbox);
    // A change that would require a new machine: the node keeps its own, and the plan shows the necessary option.
    sandbox.write("cluster.yaml", &SERVICE.replace("/srv/data", "/srv/other"));
    for refused in [
        &["up", "--yes", "--replace", "db-1"][..],
        &["node", "replace", "db-1", "--yes"],
        &["node", "rm", "db-1", "--yes"],
        &["scale", "db=1", "--yes"],
    ] {
        let refused = sandbox.muster(refused).exits(64);
        assert!(refused.stderr.contains("--allow-destroy=db-"), "{refused}");
    }
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(machines(&sandbox), before);
    sandbox.muster(&["node", "replace", "db-1", "--yes", "--allow-destroy", "db-1"]).success();
    let after = machines(&sandbox);
    assert_ne!(after[0], before[0]);
    assert_eq!(after[1], before[1]);
    sandbox.muster(&["down", "--yes"]).success();
}

#[test]
fn nodes_whose_turn_never_came_cause_no_warning_and_do_not_count_as_removed() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    let hub = "{ write_files: [{ path: /etc/all, content: '{{ nodes | length }}' }], runcmd: ['false'] }";
    let groups = format!("{{ hub: {{ cloud_init: {hub} }}, web: {{ count: 2, needs: [hub] }} }}");
    sandbox.write("cluster.yaml", &format!("cluster: early\ngroups: {groups}\n"));
    let failed = sandbox.muster(&["up"]);
    assert!(failed.code != 0 && !failed.stderr.contains("has no address"), "{failed}");
    let down = sandbox.muster(&["down", "--yes"]).success();
    assert!(down.stderr.contains("1 removed"), "{down}");
}
