//! Files of Occopus users, with `--provider local` instead of their clouds.

use std::path::{Path, PathBuf};

use super::new_sandbox;
use muster_testkit::{Sandbox, Traces, program, require_nodes, scenarios};
use serde_json::Value;

const PLUGINS: [&str; 6] = ["ec2", "nova", "azure", "cloudsigma", "cloudbroker", "docker"];

fn set(name: &str) -> PathBuf {
    let sets = Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/occopus/tests/files");
    fs_err::canonicalize(sets.join(name)).unwrap().join(format!("infra-{name}.yaml"))
}

/// Builds the infrastructure on `local`, and checks that every node is ready.
fn up(sandbox: &Sandbox, file: &Path) -> Value {
    let up = sandbox.muster(&["up", "--json", "--provider", "local", file.to_str().unwrap()]).success().json();
    assert!(up["nodes"].as_array().unwrap().iter().all(|node| node["phase"] == "ready"), "{up}");
    up
}

fn read(sandbox: &Sandbox, cluster: &str, node: &str, path: &str) -> String {
    sandbox.muster(&["-c", cluster, "exec", node, "--", "cat", path]).success().stdout
}

fn node<'v>(of: &'v Value, name: &str) -> &'v Value {
    of["nodes"].as_array().unwrap().iter().find(|node| node["name"] == name).unwrap()
}

scenarios! {
    "files.scenarios.md":
    commands_of_containers_run_follow_their_file_and_come_back_and_failures_are_reported,
    user_data_is_shown_as_occopus_would_give_it,
}

#[test]
fn helloworld_of_every_plug_in_builds() {
    require_nodes();
    let sandbox = new_sandbox();
    for plugin in PLUGINS.into_iter().chain(["azure-aci"]) {
        up(&sandbox, &set(&format!("{plugin}-helloworld")));
        let path = match plugin {
            "docker" => "/root/message.txt",
            "azure-aci" => "/tmp/message.txt",
            _ => "/tmp/helloworld.txt",
        };
        let text = read(&sandbox, &format!("{plugin}-helloworld"), "helloworld-1", path);
        assert_eq!(text.trim_end(), "Hello World! I have been created by Occopus", "{plugin}");
    }
}

#[test]
fn ping_of_every_plug_in_builds() {
    require_nodes();
    let sandbox = new_sandbox();
    for plugin in PLUGINS {
        let name = format!("{plugin}-ping");
        let up = up(&sandbox, &set(&name));
        let address = node(&up, "ping-receiver-1")["addresses"][0].as_str().unwrap().to_owned();
        let path = if plugin == "docker" { "/var/log/container.log" } else { "/tmp/ping-result.txt" };
        let reported = read(&sandbox, &name, "ping-sender-1", path);
        assert!(reported.contains(&format!("64 bytes from {address}")), "{plugin}: {reported}");
    }
}

const MOVES: &str = "infra_name: moves\nuser_id: u\nnodes:\n  - &F { name: first, type: plain }\n  - &M { name: master, type: plain }\n  \
                     - &W { name: worker, type: worker }\ndependencies: [[ *M, *F ], [ *W, *M ]]\n";
const WORKER: &str = r#"
'node_def:plain':
  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }
'node_def:worker':
  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }
    contextualisation:
      type: cloudinit
      context_template:
        write_files: [{ path: /srv/master, content: "{{getip('master')}}" }]
        runcmd: ["echo {{getip('master')}} >> /srv/joined", ls /nonexistent, touch /srv/after]
"#;

/// A replaced node keeps its name and gets a new address: Occopus would keep the old address in the files of other nodes.
#[test]
fn a_replaced_node_is_known_by_its_new_address_and_nothing_is_left_in_the_end() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    let before = sandbox.traces();
    sandbox.write("nodes/node_definitions.yaml", WORKER);
    let file = sandbox.write("infra.yaml", MOVES);
    let first_run = sandbox.muster(&["up", "--provider", "local", file.to_str().unwrap()]).exits(3);
    assert!(first_run.stderr.contains("the nodes are ready, but"), "{first_run}");
    let status = || sandbox.muster(&["status", "--json"]).success().json();
    let address = |of: &Value, name: &str| node(of, name)["addresses"][0].as_str().unwrap().to_owned();
    let worker = |path: &str| read(&sandbox, "moves", "worker-1", path);
    // A failing command is reported, but does not stop the configuration.
    worker("/srv/after");
    let reported = sandbox.muster(&["explain", "worker-1"]).stdout;
    assert!(reported.contains("runcmd[1] failed with exit code 2"), "{reported}");
    let (first, machine) = (address(&status(), "master-1"), node(&status(), "worker-1")["id"].clone());
    assert_eq!(worker("/srv/joined"), format!("{first}\n"));
    // The next node gets the lowest free address, and this frees one that is lower than the master's.
    let fewer = MOVES.replace("  - &F { name: first, type: plain }\n", "").replace("[ *M, *F ], ", "");
    sandbox.write("infra.yaml", &fewer);
    sandbox.muster(&["up", "--yes", "--provider", "local", file.to_str().unwrap()]).success();
    sandbox.muster(&["node", "replace", "master-1", "--yes"]).success();
    let now = status();
    let second = address(&now, "master-1");
    assert_ne!(first, second);
    assert_eq!((worker("/srv/master"), worker("/srv/joined")), (second, format!("{first}\n")));
    let known = node(&now, "worker-1");
    assert_eq!((&known["phase"], &known["id"]), (&Value::from("ready"), &machine), "it keeps its machine");
    assert!(known["reason"].as_str().unwrap().contains("runcmd[0] was changed"), "{known}");
    sandbox.muster(&["down", "--yes"]).success();
    Traces::assert_same(&before, &sandbox.traces());
}

/// A command in a template runs once, and only if something is created.
#[test]
fn commands_of_templates_run_only_when_something_is_created() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("count.sh", "echo x >> $(dirname $0)/runs; wc -l < $(dirname $0)/runs");
    let script = sandbox.work().join("count.sh");
    let runs = || fs_err::read_to_string(sandbox.work().join("runs")).map_or(0, |text| text.lines().count());
    let definitions = format!(
        "'node_def:t':\n  - resource: {{ type: ec2, endpoint: e, regionname: r, image_id: i, instance_type: t }}\n    contextualisation:\n      \
         type: cloudinit\n      context_template: {{ write_files: [{{ path: /runs, content: \"{{{{cmd('sh {}')}}}}\" }}] }}\n",
        script.display()
    );
    sandbox.write("nodes/node_definitions.yaml", &definitions);
    let file = sandbox
        .write("infra.yaml", "infra_name: asks\nuser_id: u\nnodes: [{ name: n, type: t, scaling: { min: 2 } }]\n");
    let file = file.to_str().unwrap();
    for looking in [["validate", "--provider", "local", file], ["plan", "--provider", "local", file]] {
        assert!(sandbox.muster(&looking).success().stderr.contains("a template runs `sh "));
    }
    assert!(
        sandbox
            .muster(&[
                "file",
                "render",
                "--provider",
                "local",
                "--node",
                "n-1",
                "--any-address",
                "10.0.0.1,10.0.0.1",
                file
            ])
            .success()
            .stdout
            .contains("<output of sh>")
    );
    assert_eq!(runs(), 0, "read-only commands run nothing");
    up(&sandbox, Path::new(file));
    assert_eq!(
        (read(&sandbox, "asks", "n-1", "/runs"), read(&sandbox, "asks", "n-2", "/runs")),
        ("1".into(), "1".into())
    );
    let plan = sandbox.muster(&["plan", "--provider", "local", file]).success().stdout;
    assert!(plan.contains("Nothing to do"), "{plan}");
    up(&sandbox, Path::new(file));
    assert_eq!(runs(), 1);

    let (postgres, saved) = (muster_testkit::Postgres::start(), sandbox.state().join("clusters/asks/commands.json"));
    postgres.admit(&sandbox);
    for place in [postgres.url().as_str(), "sqlite"] {
        sandbox.muster(&["state", "move", place, "--key-file", "store.key"]).success();
        sandbox
            .muster(&["state", "backup", if place == "sqlite" { "files.backup" } else { "shared.backup" }])
            .success();
        if place != "sqlite" {
            // Other machines do not have it.
            fs_err::remove_file(&saved).unwrap();
        }
        up(&sandbox, Path::new(file));
        assert_eq!(runs(), 1);
    }
}
