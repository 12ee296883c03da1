//! Runs each kind of operation that the release has, also with warnings, questions and failures.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use muster_client::request::File;
use muster_testkit::{Sandbox, require_nodes};
use serde_json::{Value, json};

use super::caller::Caller;
use crate::new_sandbox;

/// Without healing, the controller starts no run of its own between the steps.
const FILE: &str = "cluster: lab
edition: 2027
healing: false
expires: 8h
groups:
  web:
    count: 1..2
    files: { /etc/release: one }
    cloud_init: { runcmd: [echo configured] }
";

/// A provider that creates no machine.
const PLUGIN: &str = r#"#!/bin/sh
case $1 in
  describe) echo '{"protocol": 1, "visible_within_s": 0}' ;;
  list) echo '{"account": "test", "machines": []}' ;;
  *) echo '{"error": {"message": "no quota", "unchanged": true}}' ;;
esac
"#;

#[tokio::test]
async fn operations_have_the_released_schemas_outcomes_and_kinds_of_events() {
    require_nodes();
    let sandbox = new_sandbox();
    let search_path = format!("{}:{}", sandbox.work().display(), std::env::var("PATH").unwrap());
    let sandbox = sandbox.with_variable("PATH", search_path);
    let mut caller = Caller::start(&sandbox);

    create_and_edit(&mut caller, &sandbox).await;
    operate(&mut caller).await;
    read(&mut caller).await;
    fail_and_remove(&mut caller, &sandbox).await;
    give_up(&mut caller, &sandbox).await;
    revoke_and_cancel(&mut caller, &sandbox).await;
    caller.finish().await;
}

/// Writes the cluster file, and returns a request for it.
fn with_file(sandbox: &Sandbox, text: &str) -> Value {
    json!({ "source": { "file": sandbox.write("cluster.yaml", text) }, "confirm": "ask" })
}

async fn create_and_edit(caller: &mut Caller, sandbox: &Sandbox) {
    caller.run("plan with a mistake", with_file(sandbox, &FILE.replace("count", "cuont"))).await;
    caller.run("plan with a warning", with_file(sandbox, &format!("{FILE}  app: {{ needs: [web, web] }}\n"))).await;
    caller.run("plan", with_file(sandbox, FILE)).await;
    caller.run("up", with_file(sandbox, FILE)).await;
    caller.run("up without changes", with_file(sandbox, FILE)).await;
    caller.run("scale out", json!({ "cluster": "lab", "groups": { "web": 2 } })).await;
    caller.run("up with a rollout", with_file(sandbox, &FILE.replace("release: one", "release: two"))).await;

    caller.run("history", json!({ "cluster": "lab", "diff": true })).await;
    caller.run("rollback-plan", json!({ "cluster": "lab" })).await;
    caller.run("rollback", json!({ "cluster": "lab", "confirm": "yes" })).await;
    caller.run("scale in without consent", json!({ "cluster": "lab", "groups": { "web": 1 } })).await;
    caller.run("scale in", json!({ "cluster": "lab", "groups": { "web": 1 }, "confirm": "ask" })).await;
}

async fn operate(caller: &mut Caller) {
    let exec = |script| json!({ "cluster": "lab", "nodes": "@web", "command": ["sh", "-c", script] });
    caller.run("exec", exec("echo out; echo error >&2")).await;
    caller.run("exec that fails", exec("exit 3")).await;

    let files = [File::new("notes", b"text")];
    let upload = json!({ "cluster": "lab", "sources": ["notes"], "target": "@web:/srv/", "files": files });
    caller.run("copy to nodes", upload).await;
    caller.run("copy from a node", json!({ "cluster": "lab", "sources": ["web-1:/srv/notes"], "target": "./" })).await;

    caller.run("extend", json!({ "cluster": "lab", "by": "1h" })).await;
    caller.run("node reboot", json!({ "cluster": "lab", "action": "reboot", "nodes": "web-1" })).await;
    caller.run("stop", json!({ "cluster": "lab" })).await;
    caller.run("start", json!({ "cluster": "lab" })).await;

    caller.run("volume ls", json!({ "cluster": "lab", "action": "ls" })).await;
    caller.run("vpn-peer-rm without a VPN", json!({ "cluster": "lab", "name": "ada" })).await;
    caller.run("service-add", json!({ "cluster": "lab", "name": "pause", "command": ["sleep", "1000"] })).await;
    caller.run("service rm", json!({ "cluster": "lab", "action": "rm", "name": "pause" })).await;
}

async fn read(caller: &mut Caller) {
    for route in [
        "/api/v1/health",
        "/api/v1/operations",
        "/api/v1/clusters",
        "/api/v1/clusters/{name}",
        "/api/v1/clusters/{name}/overview",
        "/api/v1/clusters/{name}/nodes/{node}",
    ] {
        caller.get(route, &route.replace("{name}", "lab").replace("{node}", "web-1")).await;
    }
}

async fn fail_and_remove(caller: &mut Caller, sandbox: &Sandbox) {
    let other_subnet = format!("{FILE}local: {{ subnet: 10.99.0.0/24 }}\n");
    caller.run("plan that up would refuse", with_file(sandbox, &other_subnet)).await;

    let protected = format!("{FILE}  db: {{ keep: true }}\n");
    caller.run("up with a protected node", with_file(sandbox, &protected)).await;
    caller.run("up that loses data", with_file(sandbox, FILE)).await;

    let failing = format!("{protected}  broken: {{ cloud_init: {{ runcmd: [exit 9] }} }}\n");
    caller.run("up with a step that fails", with_file(sandbox, &failing)).await;

    caller.run("down-plan", json!({ "cluster": "lab" })).await;
    caller.run("down", json!({ "cluster": "lab", "confirm": "ask" })).await;
    caller.run("start of an unknown cluster", json!({ "cluster": "lab" })).await;
}

async fn give_up(caller: &mut Caller, sandbox: &Sandbox) {
    let plugin = sandbox.write("muster-provider-full", PLUGIN);
    fs_err::set_permissions(&plugin, Permissions::from_mode(0o755)).unwrap();
    let file = "cluster: lost\nprovider: full\nhealing: false\ngroups: { web: {} }\n";
    caller.run("up that the provider refuses", with_file(sandbox, file)).await;

    fs_err::remove_file(plugin).unwrap();
    caller.run("down that gives up", json!({ "cluster": "lost", "give_up": true, "confirm": "yes" })).await;
}

async fn revoke_and_cancel(caller: &mut Caller, sandbox: &Sandbox) {
    sandbox.muster(&["ca", "create", "staff"]).success();
    sandbox.muster(&["ca", "issue", "staff", "--user", "ada", "--out", "ada"]).success();
    caller.run("ca-revoke", json!({ "ca": "staff", "certificates": ["ada"] })).await;
    caller.run("transfer-cancel of an unknown transfer", json!({ "ids": ["3f2a"] })).await;
}
