//! Commands that run through a controller, for its own user and for remote operators.

mod approvals;
mod reverts;
mod versions;

use muster_testkit::{PATIENCE, Sandbox, program, require_nodes, skipped, wait_for};

use crate::{Serving, new_sandbox, utf8};

const FILE: &str = "cluster: served
groups:
  web:
    count: 1..3
    cloud_init: |
      write_files:
        - path: /etc/app
          content: hello
";

#[test]
fn a_command_is_the_same_with_a_controller() {
    require_nodes();
    let sandbox = new_sandbox();
    sandbox.write("cluster.yaml", FILE);
    let bad = sandbox.write("bad.yaml", "cluster: 1 2\n");
    let alone = sandbox.muster(&["up", utf8(&bad)]).exits(65);
    let serving = Serving::start(&sandbox, &[]);
    let served = sandbox.muster(&["up", utf8(&bad)]).exits(65);
    assert_eq!((alone.stdout, alone.stderr), (served.stdout, served.stderr));
    let up = sandbox.muster(&["up", "--json"]).success();
    assert_eq!(up.json()["nodes"].as_array().unwrap().len(), 1, "{up}");
    let audit = sandbox.muster(&["audit"]).success().stdout;
    assert!(audit.contains("muster up"), "{audit}");
    // Without a terminal, confirmation fails.
    sandbox.muster(&["down"]).exits(64);
    let events = sandbox.muster(&["scale", "web=2", "--jsonl"]).success().json_lines();
    assert!(events.iter().any(|event| event["type"] == "run_finished"));
    let (status, document) = serving.ask(&[], "/api/v1/clusters/served");
    assert_eq!(status, "200");
    // Each of them runs the health checks again.
    let without_times = |mut document: serde_json::Value| {
        for node in document["nodes"].as_array_mut().unwrap() {
            assert_eq!(node["health"]["failing"], serde_json::json!([]), "{node}");
            node["health"].take();
        }
        document
    };
    let document = without_times(serde_json::from_str(&document).unwrap());
    assert_eq!(document, without_times(sandbox.muster(&["status", "--json"]).success().json()));
    sandbox.muster(&["down", "served", "--yes"]).success();
    serving.end().success();
}

#[test]
fn another_machine_has_the_same_commands_by_a_context() {
    require_nodes();
    let (sandbox, other) = (new_sandbox(), new_sandbox());
    let serving = Serving::start(&sandbox, &[]);
    let invite = |name: &str, role: &str| {
        let token = sandbox.muster(&["operator", "add", name, "--role", role]).success().stdout;
        other.write(name, &token)
    };
    let add = |other: &Sandbox, name: &str, fingerprint: &str| {
        let token = other.work().join(name);
        let words = ["--fingerprint", fingerprint, "--token-file", utf8(&token)];
        other.muster(&[&["context", "add", name, "--server", &serving.address], &words[..]].concat())
    };
    invite("laptop", "operate");
    invite("guest", "read");
    let wrong = format!("sha256:{}", "0".repeat(64));
    add(&other, "laptop", &wrong).exits(69);
    add(&other, "laptop", &serving.fingerprint).success();
    let group = "count: 1..3\n    files:\n      /etc/app: { source: ../app.txt }\n";
    other.write("sub/cluster.yaml", &format!("cluster: served\ngroups:\n  web:\n    {group}"));
    other.write("app.txt", "from elsewhere\n");
    let up = other.muster(&["up", "sub/cluster.yaml", "--json"]).success();
    assert_eq!(up.json()["nodes"].as_array().unwrap().len(), 1, "{up}");
    assert_eq!(other.muster(&["exec", "web-1", "--", "cat", "/etc/app"]).success().stdout, "from elsewhere\n");
    other.muster(&["copy", "app.txt", "web-1:/srv/"]).success();
    other.muster(&["copy", "web-1:/srv/app.txt", "back.txt"]).success();
    assert_eq!(fs_err::read_to_string(other.work().join("back.txt")).unwrap(), "from elsewhere\n");
    assert_eq!(other.muster(&["exec", "web-1", "--", "sh", "-c", "exit 7"]).code, 7);
    // No file was given, so the saved copy is used.
    other.muster(&["scale", "web=2"]).success();
    assert!(sandbox.muster(&["ls"]).success().stdout.contains("laptop:"));
    // The cluster exists on the controller's machine, but not on the client's.
    assert!(sandbox.muster(&["ls"]).success().stdout.contains("served"));
    assert!(other.muster(&["ls", "--context", "local"]).success().stdout.is_empty());
    assert!(sandbox.muster(&["audit"]).success().stdout.contains("(muster up for laptop)"));
    add(&other, "guest", &serving.fingerprint).success();
    assert!(other.muster(&["status"]).success().stdout.contains("web-2"));
    let refused = other.muster(&["down", "--yes"]).exits(77);
    assert!(refused.stderr.contains("guest has the role read"), "{refused}");
    other.muster(&["context", "use", "laptop"]).success();
    other.muster(&["down", "served", "--yes"]).success();
    other.muster(&["context", "rm", "laptop"]).success();
    serving.end().success();
}

/// Files of an operator are never trusted like those of the machine's owner, whoever works with that cluster later.
#[test]
fn files_from_elsewhere_name_nothing_of_this_machine() {
    require_nodes();
    if !nix::unistd::geteuid().is_root() {
        skipped("only root has two accounts that cannot read each other's files, as on two machines");
    }
    let (sandbox, other) = (new_sandbox(), Sandbox::of_plain_user(program!()));
    let serving = Serving::start(&sandbox, &[]);
    let token = sandbox.muster(&["operator", "add", "laptop", "--role", "operate"]).success().stdout;
    let token = other.write("token", &token);
    let words = ["--fingerprint", &serving.fingerprint, "--token-file", utf8(&token)];
    other.muster(&[&["context", "add", "lab", "--server", &serving.address], &words[..]].concat()).success();
    let private = sandbox.write("private.txt", "the owner's own");
    fs_err::set_permissions(&private, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let harmless = "cluster: sent\ngroups:\n  web:\n    count: 1..3\n";
    other.write("cluster.yaml", harmless);
    other.muster(&["up"]).success();
    let greedy = [
        format!("{harmless}    files: {{ /etc/x: {{ source: {} }} }}\n", private.display()),
        format!("{harmless}    mounts: {{ /srv/x: {} }}\n", sandbox.work().display()),
    ];
    for file in greedy {
        other.write("cluster.yaml", &file);
        let refused = other.muster(&["up"]).exits(65);
        assert!(!refused.stderr.contains("the owner's own"), "{refused}");
        let refused = other.muster(&["scale", "web=1"]).exits(65);
        assert!(refused.stderr.contains(&format!("[{}:", other.work().join("cluster.yaml").display())), "{refused}");
        // The owner uses the saved copies of the last `up`.
        sandbox.muster(&["scale", "sent", "web=2"]).success();
        sandbox.muster(&["--direct", "scale", "sent", "web=1", "--yes"]).success();
    }
    // Secrets are only read on the client, and not again later.
    let secret = "    files: { /etc/x: \"{{ secrets.place }}\" }\nsecrets: { place: \"command:pwd\" }\n";
    other.write("cluster.yaml", &format!("{harmless}{secret}"));
    other.muster(&["up"]).success();
    sandbox.muster(&["--direct", "scale", "sent", "web=2"]).success();
    let seen = other.muster(&["exec", "sent:web-2", "--", "cat", "/etc/x"]).success().stdout;
    assert_eq!(seen, utf8(&other.work()));
    let files = sandbox.state().join("controller/files/laptop");
    let is_empty = || fs_err::read_dir(&files).unwrap().next().is_none();
    wait_for("what was sent to go with its command", PATIENCE, || is_empty().then_some(()));
    // Operators can use clusters of the owner without having the file.
    sandbox.write(
        "own.yaml",
        &format!(
            "cluster: own\ngroups:\n  web:\n    count: 1..3\n    files: {{ /etc/x: {{ source: {} }} }}\n",
            private.display()
        ),
    );
    sandbox.muster(&["up", "own.yaml"]).success();
    other.muster(&["scale", "own", "web=2"]).success();
    assert_eq!(other.muster(&["exec", "own:web-2", "--", "cat", "/etc/x"]).success().stdout, "the owner's own");
    other.muster(&["scale", "own", "web=1", "--yes", "--allow-destroy=1"]).success();
    for cluster in ["own", "sent"] {
        other.muster(&["down", cluster, "--yes"]).success();
    }
    serving.end().success();
}
