//! The whole program with existing clusters: work on single nodes, drift, saved plans, audit log, sweeping, backups.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::process::Command;

use muster_testkit::{Output, Running, Sandbox, program, require_nodes, scenarios};
use serde_json::Value;

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}

/// A hub that lists the other nodes, nodes that do not refer to others, and a file on each.
const FILE: &str = "cluster: days
groups:
  hub:
    cloud_init: |
      write_files:
        - path: /etc/nodes
          content: '{% for node in members(\"web\") %}{{ node.name }} {% endfor %}'
  web:
    count: 1..4
    needs: [hub]
    cloud_init: |
      write_files:
        - path: /etc/app
          content: hello
";

fn names(document: &Value) -> Vec<String> {
    let nodes = document["nodes"].as_array().unwrap();
    nodes.iter().map(|node| node["name"].as_str().unwrap().to_owned()).collect()
}

fn phases(output: &Output) -> Vec<(String, String)> {
    let document = output.json();
    let text = |node: &Value, key: &str| node[key].as_str().unwrap().to_owned();
    document["nodes"].as_array().unwrap().iter().map(|node| (text(node, "name"), text(node, "phase"))).collect()
}

mod size {
    use super::*;

    fn file(memory: &str, command: &str) -> String {
        format!(
            "cluster: sized\ngroups: {{ a: {{ size: {{ memory: {memory} }}, cloud_init: {{ runcmd: [\"{command}\"] }} }} }}\n"
        )
    }

    /// The memory limit of the node according to the kernel.
    fn limit(sandbox: &Sandbox) -> String {
        let id = sandbox.muster(&["status", "--json"]).json()["nodes"][0]["id"].as_str().unwrap().to_owned();
        let mut find = Command::new("find");
        find.args(["/sys/fs/cgroup", "-path", &format!("*/{id}/*"), "("]);
        find.args(["-name", "memory.max", "-o", "-name", "memory.limit_in_bytes", ")"]);
        let found = String::from_utf8(find.output().unwrap().stdout).unwrap();
        fs_err::read_to_string(found.lines().next().unwrap()).unwrap().trim().to_owned()
    }

    #[test]
    fn another_size_is_given_to_the_machine_that_is_there() {
        require_nodes();
        let sandbox = new_sandbox();
        let file = |memory: &str, command: &str| {
            let facts = "write_files: [{ path: /etc/memory, content: '{{ node.facts.memory_mb }}' }], runcmd";
            file(memory, command).replace("runcmd", facts)
        };
        sandbox.write("cluster.yaml", &file("128M", "echo once >> /root/log"));
        sandbox.muster(&["up"]).success();
        sandbox.write("cluster.yaml", &file("256M", "echo once >> /root/log"));
        let plan = sandbox.muster(&["plan"]).success().stdout;
        assert!(plan.contains("its size changes from 128M to 256M"), "{plan}");
        sandbox.muster(&["up", "--yes"]).success();
        assert_eq!(limit(&sandbox), (256 << 20).to_string());
        assert_eq!(sandbox.muster(&["exec", "a-1", "--", "cat", "/root/log"]).success().stdout, "once\n");
        let inside = "cat /etc/memory; df -BM --output=size /dev/shm /run | tail -n +2";
        let inside = sandbox.muster(&["exec", "a-1", "--", "sh", "-c", inside]).success().stdout;
        assert_eq!(inside.split_whitespace().collect::<Vec<_>>(), ["256", "128M", "52M"]);
        assert!(sandbox.muster(&["plan"]).success().stdout.contains("Nothing to do"));
        // Less memory than is in use is refused, and changes nothing.
        sandbox.muster(&["exec", "a-1", "--", "dd", "if=/dev/zero", "of=/dev/shm/held", "bs=1M", "count=50"]).success();
        sandbox.write("cluster.yaml", &file("48M", "echo once >> /root/log"));
        let refused = sandbox.muster(&["up", "--yes"]);
        assert!(refused.code != 0 && refused.stderr.contains("its programs use"), "{refused}");
        sandbox.write("cluster.yaml", &file("90M", "echo once >> /root/log"));
        let refused = sandbox.muster(&["up", "--yes"]);
        assert!(refused.code != 0 && refused.stderr.contains("cannot limit /dev/shm to 50 %"), "{refused}");
        assert_eq!(limit(&sandbox), (256 << 20).to_string());
    }

    #[test]
    fn a_process_that_is_ended_for_lack_of_memory_is_reported() {
        require_nodes();
        let sandbox = new_sandbox();
        sandbox.write("cluster.yaml", &file("96M", "tail /dev/zero"));
        let failed = sandbox.muster(&["up"]);
        assert!(
            failed.code != 0 && failed.stderr.contains("the kernel killed `tail` because the memory limit of 96M"),
            "{failed}"
        );
        let explained = sandbox.muster(&["explain", "a-1"]);
        assert!(explained.stdout.contains("was reached"), "{explained}");
        // No check notices this one.
        sandbox.write("cluster.yaml", &file("96M", "true"));
        sandbox.muster(&["up"]).success();
        let explained = sandbox.muster(&["explain", "a-1"]);
        assert!(explained.stdout.contains("it is ready, but the kernel killed `tail`"), "{explained}");
        for command in [&["status", "--json"][..], &["top", "--json"], &["logs", "a-1"]] {
            let shown = sandbox.muster(command).success();
            assert!(shown.to_string().contains("the kernel killed `tail`"), "{shown}");
        }
    }
}

mod nodes {
    use super::*;

    #[test]
    fn what_nodes_are_busy_with_is_shown_and_silence_is_reported() {
        require_nodes();
        let sandbox = new_sandbox();
        sandbox.write("cluster.yaml", FILE);
        sandbox.muster(&["up"]).success();
        sandbox.muster(&["node", "stop", "web-1"]).success();
        let seen = sandbox.muster(&["top", "--json"]).success().json();
        assert!(seen["nodes"][0]["memory_bytes"].as_u64().unwrap() > 0, "{seen}");
        assert!(seen["nodes"][0]["cpus"].is_f64() && seen["nodes"][1]["error"].is_string(), "{seen}");
    }

    /// The arguments after `--` are the command line up to the cursor, as fish passes it.
    #[test]
    fn shells_are_offered_the_names_there_are() {
        require_nodes();
        let sandbox = new_sandbox();
        let offered = |line: &str| {
            let mut command = sandbox.command(&["--", "muster"]);
            command.args(line.split(' ')).env("COMPLETE", "fish");
            let output = Running::start(command).wait().success();
            output.stdout.lines().map(|line| line.split('\t').next().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(offered("down d"), [""; 0], "without state, nothing is created");
        assert!(!sandbox.state().exists());
        sandbox.write("cluster.yaml", FILE);
        sandbox.muster(&["up"]).success();
        assert_eq!(offered("down d"), ["days"]);
        assert_eq!(offered("exec hub-1,w"), ["hub-1,web-1"]);
        assert_eq!(offered("node stop days:@"), ["days:@hub", "days:@web"]);
        assert_eq!(offered("scale w"), ["web="]);
        assert!(offered("upg").contains(&"upgrade".to_owned()));
    }

    #[test]
    fn single_nodes_are_stopped_replaced_and_removed_and_no_others_are_touched() {
        require_nodes();
        let sandbox = new_sandbox();
        sandbox.write("cluster.yaml", FILE);
        sandbox.muster(&["up"]).success();
        sandbox.muster(&["scale", "web=3"]).success();
        let nodes = |sandbox: &Sandbox| sandbox.muster(&["exec", "hub-1", "--", "cat", "/etc/nodes"]).success().stdout;
        assert_eq!(nodes(&sandbox).trim(), "web-1 web-2 web-3");
        sandbox.muster(&["exec", "*", "--", "touch", "/srv/kept"]).success();
        // Stopped and started: data is kept, and only that node is reported.
        let stopped = sandbox.muster(&["node", "stop", "web-2", "--json"]).success();
        assert_eq!(phases(&stopped), [("web-2".to_owned(), "stopped".to_owned())]);
        assert_eq!(stopped.json()["counts"]["untouched"], 3);
        let status = sandbox.muster(&["status", "--json"]).exits(3);
        assert!(phases(&status).contains(&("web-2".to_owned(), "stopped".to_owned())), "{status}");
        let started = sandbox.muster(&["node", "start", "web-2", "--json"]).success().json();
        assert_eq!(names(&started), ["web-2"]);
        sandbox.muster(&["exec", "web-2", "--", "test", "-e", "/srv/kept"]).success();
        let boot = |node: &str| sandbox.muster(&["exec", node, "--", "stat", "-c", "%Y", "/proc/1"]).success().stdout;
        let before = (boot("web-1"), boot("hub-1"));
        sandbox.muster(&["node", "reboot", "web-2", "--json"]).success();
        sandbox.muster(&["exec", "web-2", "--", "test", "-e", "/srv/kept"]).success();
        // Without a terminal, confirmation fails.
        sandbox.muster(&["node", "rm", "web-2"]).exits(64);
        let removed = sandbox.muster(&["node", "rm", "web-2", "--yes", "--json"]).success().json();
        assert_eq!((names(&removed), &removed["removed"][0]), (vec!["hub-1".to_owned()], &Value::from("web-2")));
        assert_eq!(nodes(&sandbox).trim(), "web-1 web-3");
        assert!(sandbox.muster(&["plan"]).success().stdout.contains("Nothing to do"));
        let replaced = sandbox.muster(&["node", "replace", "web-3", "--yes"]).success();
        assert!(replaced.stderr.contains("changed 1 of 3") || replaced.stderr.contains("changed 2 of 3"), "{replaced}");
        sandbox.muster(&["exec", "web-3", "--", "test", "-e", "/srv/kept"]).exits(1);
        sandbox.muster(&["scale", "web=1", "--oldest", "--yes"]).success();
        assert_eq!(nodes(&sandbox).trim(), "web-3");
        // Too few nodes, a group with a fixed number, and an unknown node.
        let refused = sandbox.muster(&["node", "rm", "web-3", "--yes"]).exits(65);
        assert!(refused.stderr.contains("1..4") || refused.stderr.contains("from 1 to 4"), "{refused}");
        sandbox.muster(&["node", "rm", "hub-1", "--yes"]).exits(65);
        sandbox.muster(&["node", "stop", "web-9"]).exits(64);
        let nothing = sandbox.muster(&["node", "drain", "web-3"]).exits(1);
        assert!(nothing.stdout.contains("web-3") && nothing.stderr.contains("drain"), "{nothing}");
        assert_eq!(before.1, boot("hub-1"));
        // The whole cluster is stopped and started again.
        sandbox.muster(&["stop"]).success();
        assert!(phases(&sandbox.muster(&["status", "--json"]).exits(1)).iter().all(|(_, phase)| phase == "stopped"));
        // If the file now asks for another machine, `start` still keeps the existing one.
        sandbox.write("cluster.yaml", &FILE.replace("  hub:\n", "  hub:\n    image: debian-12\n"));
        let started = sandbox.muster(&["start", "--json"]).success().json();
        assert_eq!(started["counts"]["started"], 2, "{started}");
        sandbox.muster(&["exec", "hub-1", "--", "test", "-e", "/srv/kept"]).success();
        assert!(sandbox.muster(&["plan"]).success().stdout.contains("replace"));
        sandbox.write("cluster.yaml", FILE);
        assert!(sandbox.muster(&["plan"]).success().stdout.contains("Nothing to do"));
        sandbox.muster(&["down", "--yes"]).success();
    }
}

mod plans {
    use super::*;

    #[test]
    fn what_drifts_is_reported_and_repaired_and_a_kept_plan_holds_only_while_nothing_moves() {
        require_nodes();
        let sandbox = new_sandbox();
        sandbox.write("cluster.yaml", FILE);
        sandbox.muster(&["up"]).success();
        sandbox.muster(&["scale", "web=2"]).success();
        let none = sandbox.muster(&["drift", "--detailed-exitcode"]).success();
        assert!(none.stdout.contains("no drift on 3 nodes"), "{none}");
        // Changes a file on a node by hand.
        let damage = "echo other > /etc/app; echo mine > /srv/mine";
        sandbox.muster(&["exec", "web-1", "--", "sh", "-c", damage]).success();
        let drift = sandbox.muster(&["drift", "--detailed-exitcode", "--json"]).exits(2).json();
        let finding = &drift["findings"][0];
        assert_eq!((&finding["node"], &finding["level"]), (&Value::from("web-1"), &Value::from("configuration")));
        assert_eq!(finding["steps"], serde_json::json!(["write_files[/etc/app]"]), "{drift}");
        let plan = sandbox.muster(&["plan", "-o", "mend.plan"]).success();
        assert!(plan.stdout.contains("restores /etc/app"), "{plan}");
        let path = sandbox.work().join("mend.plan");
        let mode = std::os::unix::fs::PermissionsExt::mode(&fs_err::metadata(&path).unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
        let up = sandbox.muster(&["up", "mend.plan", "--json"]).success().json();
        let touched: Vec<&Value> = up["nodes"].as_array().unwrap().iter().filter(|node| node["changed"] != 0).collect();
        assert_eq!((touched.len(), &touched[0]["name"]), (1, &Value::from("web-1")), "{up}");
        let text = sandbox.muster(&["exec", "web-1", "--", "cat", "/etc/app", "/srv/mine"]).success().stdout;
        assert_eq!(text, "hellomine\n", "files that are not in the cluster file are kept");
        sandbox.muster(&["drift", "--detailed-exitcode"]).success();
        // The plan was applied, so it is outdated.
        let refused = sandbox.muster(&["up", "mend.plan"]).exits(1);
        assert!(refused.stderr.contains("agent web-1 was `answers, with changes"), "{refused}");
        // Edits of the cluster file and of the plan are detected, too.
        sandbox.muster(&["plan", "-o", "none.plan"]).success();
        sandbox.write("cluster.yaml", &FILE.replace("hello", "welcome"));
        let refused = sandbox.muster(&["up", "none.plan"]).exits(1);
        assert!(refused.stderr.contains("was edited"), "{refused}");
        let text = fs_err::read_to_string(sandbox.work().join("none.plan")).unwrap();
        sandbox.write("none.plan", &text.replace("answers", "sleeps"));
        sandbox.muster(&["up", "none.plan"]).exits(65);
        sandbox.write("other.plan", "cluster: days\n");
        sandbox.muster(&["up", "other.plan"]).exits(65);
        sandbox.muster(&["plan", "-o", "plan.json"]).exits(64);
        let explained = sandbox.muster(&["explain", "web-1", "--json"]).success().json();
        assert_eq!(explained["cause"], "nothing is wrong with it", "{explained}");
        let explained = sandbox.muster(&["explain", "days:web-1"]).success().stdout;
        assert!(explained.contains("evidence:") && explained.contains("the provider lists machine"), "{explained}");
        sandbox.muster(&["explain", "web-9"]).exits(64);
        assert!(sandbox.muster(&["explain", "m0101"]).success().stdout.starts_with("M0101"));
        sandbox.muster(&["down", "--yes"]).success();
        // The audit log is kept after the cluster is removed.
        let audit = sandbox.muster(&["audit", "days", "--node", "web-1", "--json"]).success().json();
        let orders: Vec<&str> =
            audit["entries"].as_array().unwrap().iter().filter_map(|entry| entry["event"]["order"].as_str()).collect();
        assert!(orders.iter().any(|order| order.starts_with("create web-1 ")), "{audit}");
        assert!(orders.contains(&"destroy") && audit["entries"][0]["plan"].is_string(), "{audit}");
        let audit = sandbox.muster(&["audit", "days"]).success().stdout;
        assert!(audit.contains("muster up") && audit.contains("decided to create: new in the file"), "{audit}");
        assert_eq!(sandbox.muster(&["audit", "days", "--since", "0s"]).success().stdout, "");
    }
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
