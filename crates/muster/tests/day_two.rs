//! The whole program with existing clusters: work on single nodes, drift, saved plans, audit log, sweeping, backups.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "day_two/choice.rs"]
mod choice;
#[path = "day_two/nodes.rs"]
mod nodes;
#[path = "day_two/plans.rs"]
mod plans;
#[path = "day_two/size.rs"]
mod size;

use muster_testkit::{Sandbox, program, require_nodes, scenarios};
use serde_json::Value;

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}

const FILE: &str = include_str!("day_two/days.yaml");

fn names(document: &Value) -> Vec<String> {
    let nodes = document["nodes"].as_array().unwrap();
    nodes.iter().map(|node| node["name"].as_str().unwrap().to_owned()).collect()
}

mod sweeping {
    use muster_testkit::Traces;

    use super::*;

    #[test]
    fn what_a_lost_state_leaves_is_found_shown_and_removed_and_what_is_known_is_not() {
        require_nodes();
        let sandbox = Sandbox::new(program!());
        let before = sandbox.traces();
        sandbox.write("cluster.yaml", &FILE.replace("days", "lost"));
        sandbox.muster(&["up"]).success();
        for ending in ["", "-wal", "-shm"] {
            fs_err::remove_file(sandbox.state().join(format!("muster.db{ending}"))).ok();
        }
        sandbox.write("kept.yaml", "cluster: kept\ngroups:\n  web: {}\n");
        sandbox.muster(&["up", "kept.yaml"]).success();
        let old = std::fs::File::open(sandbox.state().join("clusters/lost")).unwrap();
        old.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        let found = sandbox.muster(&["state", "sweep", "--dry-run", "--json"]).exits(2).json();
        let strays = found["found"].as_array().unwrap();
        assert_eq!((strays.len(), &strays[0]["cluster"]), (1, &Value::from("lost")), "{found}");
        assert_eq!(strays[0]["machines"].as_array().unwrap().len(), 2, "{found}");
        let refused = sandbox.muster(&["state", "sweep"]).exits(64);
        assert!(refused.stdout.contains("hub-1") && refused.stderr.contains("--yes"), "{refused}");
        sandbox.muster(&["state", "sweep", "--yes"]).success();
        assert!(sandbox.muster(&["state", "sweep", "--dry-run"]).success().stderr.contains("Nothing to remove"));
        sandbox.muster(&["exec", "kept:web-1", "--", "true"]).success();
        sandbox.muster(&["down", "kept", "--yes"]).success();
        Traces::assert_same(&before, &sandbox.traces());
    }
}

scenarios! {
    "day_two.scenarios.md":
    a_forgotten_profile_is_named_before_its_nodes_are_removed,
    two_nodes_cannot_get_the_same_name,
}

#[test]
fn a_renamed_group_keeps_its_machines_size_protection_and_service() {
    require_nodes();
    let sandbox = new_sandbox();
    let muster = |line: &str| sandbox.muster(&line.split(' ').collect::<Vec<_>>());
    let describe = |group: &str, keys: &str| {
        let file = format!(
            "cluster: renamed\nfailover: {{ voters: db-1, lease: 10s }}\n\
             services: {{ app: {{ command: sleep 9999, nodes: '@{group}' }} }}\n\
             groups: {{ {group}: {{ count: 1..3, files: {{ /etc/own: '{{{{ group.name }}}}' }}, {keys} }} }}\n"
        );
        sandbox.write("cluster.yaml", &file);
    };
    describe("db", "keep: true");
    muster("up").success();
    muster("scale db=2").success();
    muster("exec @db -- touch /srv/rows").success();
    let start = muster("status --json").json()["services"][0]["fence"].as_u64().unwrap();

    describe("store", "");
    assert!(muster("plan").stderr.contains("give it `node_prefix: db`"));

    describe("store", "node_prefix: db");
    let plan = muster("plan").success();
    assert!(plan.stdout.contains("update node db-[1-2]: from group db to store"), "{plan}");
    let mut killed = sandbox.start(&["up", "--jsonl"]);
    killed.wait_line(muster_testkit::PATIENCE, |line| line.contains(r#""type":"phase""#));
    killed.kill();
    muster("up").success();
    muster("plan --detailed-exitcode").success();
    muster("exec @store -- grep store /etc/own /srv/rows").success();
    assert!(muster("scale store=1 --yes").exits(64).stderr.contains("--allow-destroy"));
    muster("scale store=3").success();

    describe("db", "");
    muster("up").success();
    muster("exec db-[1-2] -- grep db /etc/own /srv/rows").success();
    let status = muster("status --json").json();
    assert_eq!(names(&status), ["db-1", "db-2", "db-3"]);
    assert_eq!(status["nodes"][2]["group"], "db");
    assert_eq!(status["services"][0]["fence"], start);
    muster("down --yes").success();
}
