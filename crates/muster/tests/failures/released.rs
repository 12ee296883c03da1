//! State written by released versions: clusters keep their machines and data, and tasks and operators are still known.
//!
//! `released/state.tar.gz` is the state folder of the program at commit b4b516b, written by these commands, with the
//! links into the machine's /etc (`local/skeleton`) and the consoles left out:
//!
//! ```text
//! muster up old.yaml --yes; muster stop              (then the cluster's supervisor was ended)
//! muster serve --dry-run & muster worker &
//! muster task submit --wait --env PLACE=lab --name done -- sh -c 'echo "$PLACE"'
//! muster task submit --wait --name failed -- sh -c 'echo no >&2; exit 3'
//! muster task submit --name many --array 1-1000 --label gpu=yes -- echo '{{item}}'
//! muster task schedule add nightly '30 2 * * *' -- echo backup
//! for role in read work operate admin; do muster operator add $role --role $role; done
//! ```

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use muster_pki::{Authority, NodeKey};
use muster_testkit::{Sandbox, program, require_nodes};
use muster_types::{ClusterName, NodeName, Redacted};
use serde_json::Value;

const FILE: &str = include_str!("released/old.yaml");
const STATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/failures/released/state.tar.gz");

pub(crate) fn new_sandbox() -> Sandbox {
    let sandbox = Sandbox::new(program!());
    fs_err::create_dir_all(sandbox.state()).unwrap();
    let unpacked = Command::new("tar").arg("-xzf").arg(STATE).arg("-C").arg(sandbox.state()).status().unwrap();
    assert!(unpacked.success());
    renew_certificates(&sandbox.state().join("clusters/old"));
    postpone_expiry_of_tasks(&sandbox.state().join("tasks/tasks.db"));
    sandbox.write("old.yaml", FILE);
    sandbox
}

/// A task is forgotten 7 days after its end. Here that time begins now.
fn postpone_expiry_of_tasks(database: &Path) {
    let sql = "UPDATE task SET forget_ms = unixepoch() * 1000 + keep_ms WHERE forget_ms IS NOT NULL";
    assert_eq!(rusqlite::Connection::open(database).unwrap().execute(sql, []).unwrap(), 2);
}

/// Certificates of nodes are valid for 30 days, and can be renewed for a year. The CA is valid until December 2036.
pub(crate) fn renew_certificates(cluster: &Path) {
    let keys = muster_store::Documents::in_memory();
    for name in ["ca.key", "ca.crt"] {
        keys.put(name, fs_err::read(cluster.join("pki").join(name)).unwrap()).unwrap();
    }
    let authority = Authority::open(&keys, &ClusterName::new("old").unwrap()).unwrap().unwrap();
    for machine in fs_err::read_dir(cluster.join("local/machines")).unwrap() {
        let path = machine.unwrap().path().join("upper/var/lib/muster/identity.json");
        let mut identity: Value = serde_json::from_slice(&fs_err::read(&path).unwrap()).unwrap();
        let node = NodeName::new(identity["node"].as_str().unwrap()).unwrap();
        let key = NodeKey::from_pem(&Redacted::new(identity["key"].as_str().unwrap().to_owned())).unwrap();
        identity["certificate"] = authority.sign_node(&key.csr(&node).unwrap(), &node).unwrap().into();
        fs_err::write(&path, identity.to_string()).unwrap();
    }
}

#[test]
fn a_cluster_keeps_its_machines_and_runs_no_command_again() {
    require_nodes();
    let sandbox = new_sandbox();
    let plan = sandbox.muster(&["plan", "old.yaml", "--json"]).success().json();
    let verbs: Vec<&str> = plan["actions"].as_array().unwrap().iter().filter_map(|one| one["verb"].as_str()).collect();
    assert_eq!(verbs, ["start"; 4], "{plan}");
    sandbox.muster(&["up", "old.yaml", "--yes"]).success();
    let plan = sandbox.muster(&["plan", "old.yaml", "--json"]).success().json();
    assert_eq!(plan["summary"]["keep"], 4, "{plan}");
    // The output of the commands that ran when the cluster was created.
    let ran = sandbox.muster(&["exec", "store-1", "--", "cat", "/srv/ran"]).success().stdout;
    assert_eq!(ran, "1.3 a,b\n10.77.0.2\nmore\n");
    let memory = sandbox.muster(&["status", "old", "--json"]).success().json();
    assert!(memory["nodes"].as_array().unwrap().iter().all(|node| node["phase"] == "ready"), "{memory}");
    sandbox.write("old.yaml", &FILE.replace("count: 2", "count: 3"));
    let grown = sandbox.muster(&["up", "old.yaml", "--yes", "--json"]).success().json();
    assert_eq!(grown["nodes"].as_array().unwrap().len(), 5, "{grown}");
    sandbox.muster(&["down", "old", "--yes"]).success();
}

#[test]
fn tasks_schedules_and_operators_are_still_known() {
    let sandbox = new_sandbox();
    let mut serve = sandbox.start(&["serve", "--jsonl", "--dry-run", "--listen", "127.0.0.1:0"]);
    let serving = serve.wait_line(Duration::from_mins(1), |_| true);
    assert!(serving.is_some(), "{}", serve.stderr());
    let json = |words: &[&str]| sandbox.muster(words).success().json();
    assert_eq!(sandbox.muster(&["task", "result", "1"]).success().stdout, "lab\n");
    let failed = json(&["task", "show", "2", "--json"]);
    assert!(failed.to_string().contains("failed"), "{failed}");
    assert_eq!(json(&["task", "items", "2", "--json"])["items"][0]["error"], "no");
    assert_eq!(json(&["task", "rerun", "2", "--memory", "1G", "--json"])["ids"], "2");
    sandbox.muster(&["task", "cancel", "3"]).success();
    let schedules = sandbox.muster(&["task", "schedule", "ls"]).success().stdout;
    assert!(schedules.contains("30 2 * * *"), "{schedules}");
    let operators = sandbox.muster(&["operator", "ls"]).success().stdout;
    for role in ["read", "work", "operate", "admin"] {
        assert_eq!(operators.lines().filter(|line| line.starts_with(role)).count(), 1, "{operators}");
    }
    serve.signal(nix::sys::signal::Signal::SIGTERM);
    serve.wait().success();
}
