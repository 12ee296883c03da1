//! Approvals that cover content, saved plans in other checkouts, and waiting for the lock.

use muster_testkit::{PATIENCE, Running, Sandbox, require_nodes, scenarios, wait_for};
use nix::sys::signal::Signal;

use crate::{Serving, new_sandbox, utf8};

const FILE: &str = "\
cluster: lab
secrets: { token: 'file:token' }
groups:
  web:
    count: 1..2
    recipe: app
    files:
      /etc/first: { source: first }
      /etc/second: { source: second }
      /etc/token: '{{ secrets.token }}'
";

fn check_out(sandbox: &Sandbox, first: &str) {
    sandbox.write("cluster.yaml", FILE);
    sandbox.write("first", first);
    sandbox.write("second", "second");
    sandbox.write("token", "the first token");
    sandbox.write("recipes/app/recipe.yaml", "name: app\ndescription: A file.\nfiles: { /etc/app: { source: app } }\n");
    sandbox.write("recipes/app/app", "app");
}

fn first_on(node: &str, sandbox: &Sandbox) -> String {
    sandbox.muster(&["exec", node, "--", "cat", "/etc/first"]).success().stdout
}

scenarios! {
    "approvals.scenarios.md":
    an_approval_covers_each_kind_of_content,
    a_saved_plan_of_release_0_3_is_read_and_outdated,
}

#[test]
fn a_saved_plan_goes_from_one_machine_to_another_through_a_controller() {
    require_nodes();
    let head = new_sandbox();
    let serving = Serving::start(&head, &[]);
    let [planner, applier] = ["planner", "applier"].map(|name| {
        let client = new_sandbox();
        let token =
            client.write("operator", &head.muster(&["operator", "add", name, "--role", "operate"]).success().stdout);
        let login = ["--fingerprint", &serving.fingerprint, "--token-file", utf8(&token)];
        client.muster(&[&["context", "add", name, "--server", &serving.address], &login[..]].concat()).success();
        client
    });
    let hand_over = |first: &str| {
        check_out(&planner, first);
        let shown = planner.muster(&["plan", "-o", "change.plan", "--json"]).success().json();
        assert_eq!(shown["cluster"], "lab");
        applier.write("in/change.plan", &fs_err::read_to_string(planner.work().join("change.plan")).unwrap());
        fs_err::remove_file(planner.work().join("cluster.yaml")).unwrap();
    };

    hand_over("one");
    let refused = applier.muster(&["up", "in/change.plan"]).exits(64);
    assert!(refused.stderr.contains("apply it in a checkout"), "{refused}");
    check_out(&applier, "one");
    applier.muster(&["up", "in/change.plan"]).success();
    assert_eq!(first_on("web-1", &applier), "one");

    // After a change and its revert, only the version differs from what the plan has seen.
    hand_over("two");
    for first in ["other", "one"] {
        check_out(&applier, first);
        applier.muster(&["up", "--yes"]).success();
    }
    check_out(&applier, "two");
    let refused = applier.muster(&["up", "--yes", "in/change.plan"]).exits(1);
    assert!(refused.stderr.contains("it starts from version 1, but the latest is 3"), "{refused}");

    hand_over("two");
    applier.muster(&["up", "--yes", "in/change.plan"]).success();
    assert_eq!(first_on("web-1", &applier), "two");
    serving.end();
}

fn waiting(sandbox: &Sandbox, words: &[&str]) -> Running {
    let running = sandbox.start(&[words, &["--yes", "--lock-timeout", "10m"]].concat());
    wait_for("the wait for the lock", PATIENCE, || running.stderr().contains("Waiting up to").then_some(()));
    running
}

#[test]
fn a_command_waits_for_the_lock_and_then_reads_everything_again() {
    require_nodes();
    let sandbox = new_sandbox();
    check_out(&sandbox, "old");
    sandbox.muster(&["up"]).success();

    let blocking =
        "    cloud_init: { runcmd: ['until [ -e /tmp/go ] || [ $(hostname) = web-2 ]; do sleep 0.1; done'] }\n";
    sandbox.write("cluster.yaml", &format!("{FILE}{blocking}"));
    let mut holder = sandbox.start(&["up", "--jsonl"]);
    holder.wait_line(PATIENCE, |line| line.contains("run_started")).unwrap();

    sandbox.muster(&["up"]).exits(5);
    sandbox.muster(&["up", "--lock-timeout", "1s"]).exits(5);
    let down = waiting(&sandbox, &["down"]);
    down.signal(Signal::SIGINT);
    down.wait().exits(130);

    let others = [waiting(&sandbox, &["scale", "web=2"]), waiting(&sandbox, &["up"])];
    sandbox.write("first", "new");
    sandbox.muster(&["exec", "web-1", "--", "touch", "/tmp/go"]).success();
    holder.wait().success();
    for other in others {
        other.wait().success();
    }
    assert_eq!([first_on("web-1", &sandbox), first_on("web-2", &sandbox)], ["new", "new"]);
}
