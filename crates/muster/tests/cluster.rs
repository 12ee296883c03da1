//! The whole program on this machine: clusters are created, used, changed, broken and removed, and nothing of them is left.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "cluster/copy.rs"]
mod copy;
#[path = "cluster/exec.rs"]
mod exec;
#[path = "cluster/health.rs"]
mod health;
mod journey;

mod lifecycle {
    use muster_testkit::{PATIENCE, Sandbox, Traces, require_nodes};

    fn quickstart() -> String {
        fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/quickstart.yaml")).unwrap()
    }

    fn new_sandbox() -> Sandbox {
        Sandbox::new(muster_testkit::program!())
    }

    #[test]
    fn quickstart_comes_up_sees_its_peers_and_leaves_nothing() {
        require_nodes();
        let sandbox = Sandbox::new(muster_testkit::program!());
        let file = sandbox.write("quickstart.yaml", &quickstart());
        let file = file.to_str().unwrap();
        let before = sandbox.traces();
        let up = sandbox.muster(&["up", "--json", file]).success().json();
        let nodes = up["nodes"].as_array().unwrap();
        assert_eq!(nodes.len(), 3, "{up}");
        assert!(nodes.iter().all(|node| node["phase"] == "ready"), "{up}");
        let during = sandbox.traces();
        assert!(during.number("process") >= 4 && during.number("namespace") > before.number("namespace"));
        for node in nodes {
            let name = node["name"].as_str().unwrap();
            // The page that the recipe writes, and the host names that every node knows.
            let page = sandbox.muster(&["exec", name, "--", "cat", "/etc/hello"]).success().stdout;
            for peer in nodes {
                let (peer, address) = (peer["name"].as_str().unwrap(), peer["addresses"][0].as_str().unwrap());
                assert!(page.contains(peer) && page.contains(address), "{name} does not see {peer}: {page}");
                let found = sandbox.muster(&["exec", name, "--", "getent", "hosts", peer]).success().stdout;
                assert!(found.starts_with(address), "{name} finds {peer} at {found}");
            }
        }
        sandbox.muster(&["status", "--json"]).success();
        sandbox.muster(&["down", "--yes", "quickstart"]).success();
        Traces::assert_same(&before, &sandbox.traces());
        let list = sandbox.muster(&["ls", "--json"]).success().json();
        assert_eq!(list["clusters"].as_array().unwrap().len(), 0, "{list}");
    }

    #[test]
    fn a_second_up_changes_nothing_and_says_so() {
        require_nodes();
        let sandbox = new_sandbox();
        let file = sandbox.write("quickstart.yaml", &quickstart());
        let file = file.to_str().unwrap();
        sandbox.muster(&["plan", "--detailed-exitcode", file]).exits(2);
        sandbox.muster(&["up", file]).success();
        let boots =
            |sandbox: &Sandbox| sandbox.muster(&["exec", "*", "--", "stat", "-c", "%Y", "/proc/1"]).success().stdout;
        let before = boots(&sandbox);
        let plan = sandbox.muster(&["plan", "--detailed-exitcode", file]).success();
        assert!(plan.stdout.contains("Nothing to do"), "{plan}");
        let up = sandbox.muster(&["up", "--json", file]).success().json();
        assert!(up["nodes"].as_array().unwrap().iter().all(|node| node["changed"] == 0), "{up}");
        assert_eq!(sorted(&before), sorted(&boots(&sandbox)));
        sandbox.muster(&["down", "--yes"]).success();
    }

    fn sorted(text: &str) -> Vec<&str> {
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        lines
    }

    /// The group `name` with this cloud-config and count, on the local provider.
    fn file(count: u32, cloud_init: &str) -> String {
        let block: String = cloud_init.lines().fold(String::new(), |text, line| text + "      " + line + "\n");
        format!("cluster: life\ngroups:\n  web:\n    count: {count}\n    cloud_init: |\n{block}")
    }

    #[test]
    fn an_edit_touches_only_what_it_changes() {
        require_nodes();
        let sandbox = new_sandbox();
        let config = |text: &str| {
            format!("write_files:\n  - path: /etc/app\n    content: {text}\nruncmd:\n  - date +%s%N > /srv/ran")
        };
        sandbox.write("cluster.yaml", &file(2, &config("one")));
        sandbox.muster(&["up"]).success();
        let ran = sandbox.muster(&["exec", "web-1", "--", "cat", "/srv/ran"]).success().stdout;
        sandbox.write("cluster.yaml", &file(2, &config("two")));
        let plan = sandbox.muster(&["plan"]).success().stdout;
        assert!(plan.contains("configure"), "{plan}");
        sandbox.muster(&["up"]).success();
        let text = sandbox.muster(&["exec", "*", "--", "cat", "/etc/app"]).success().stdout;
        assert_eq!(sorted(&text).iter().filter(|line| line.ends_with("two")).count(), 2, "{text}");
        assert_eq!(ran, sandbox.muster(&["exec", "web-1", "--", "cat", "/srv/ran"]).success().stdout);
        // Another node is added: the others are not created again.
        sandbox.write("cluster.yaml", &file(3, &config("two")));
        let up = sandbox.muster(&["up", "--json"]).success().json();
        let changed: Vec<u64> =
            up["nodes"].as_array().unwrap().iter().map(|node| node["changed"].as_u64().unwrap()).collect();
        assert_eq!((changed[0], changed[1]), (0, 0), "{up}");
        // Fewer nodes: it asks for confirmation, which fails without a terminal.
        sandbox.write("cluster.yaml", &file(1, &config("two")));
        let refused = sandbox.muster(&["up", "--allow-destroy=2"]).exits(64);
        assert!(refused.stderr.contains("--yes") && refused.stderr.contains("web-3"), "{refused}");
        // Two of three is a large part: `--yes` alone is not enough, because the edit may be a mistake.
        let refused = sandbox.muster(&["up", "--yes"]).exits(64);
        assert!(refused.stderr.contains("--allow-destroy=2") && refused.stderr.contains("web-[2-3]"), "{refused}");
        let up = sandbox.muster(&["up", "--yes", "--allow-destroy=2", "--json"]).success().json();
        assert_eq!(up["removed"].as_array().unwrap().len(), 2, "{up}");
        assert_eq!(ran, sandbox.muster(&["exec", "web-1", "--", "cat", "/srv/ran"]).success().stdout);
        // A changed command cannot run on a machine that has run another one: the machine is replaced, after confirmation.
        sandbox.write("cluster.yaml", &file(1, &config("two").replace("ran", "other")));
        let refused = sandbox.muster(&["up"]).exits(64);
        assert!(refused.stderr.contains("replace"), "{refused}");
        sandbox.muster(&["up", "--yes"]).success();
        sandbox.muster(&["exec", "web-1", "--", "test", "-e", "/srv/other"]).success();
        sandbox.muster(&["exec", "web-1", "--", "test", "-e", "/srv/ran"]).exits(1);
        // A new machine on request.
        sandbox.muster(&["exec", "web-1", "--", "touch", "/srv/old"]).success();
        let refused = sandbox.muster(&["up", "--replace", "web-1"]).exits(64);
        assert!(refused.stderr.contains("replace"), "{refused}");
        sandbox.muster(&["up", "--replace", "web-1", "--yes"]).success();
        sandbox.muster(&["exec", "web-1", "--", "test", "-e", "/srv/old"]).exits(1);
        sandbox.muster(&["down", "--yes"]).success();
    }

    #[test]
    fn a_failing_step_stops_its_node_and_says_which_line() {
        require_nodes();
        let sandbox = new_sandbox();
        let text = "cluster: half\ngroups:\n  good: { count: 2 }\n  bad:\n    cloud_init:\n      runcmd:\n        - echo first\n        \
                    - echo the disk is missing >&2; exit 7\n        - touch /srv/never\n  after: { needs: [bad] }\n";
        sandbox.write("cluster.yaml", text);
        let up = sandbox.muster(&["up", "--json"]).exits(3).json();
        let node =
            |name: &str| up["nodes"].as_array().unwrap().iter().find(|node| node["name"] == name).unwrap().clone();
        assert_eq!(node("good-1")["phase"], "ready");
        assert_eq!(node("good-2")["phase"], "ready");
        let bad = node("bad-1");
        assert_eq!(bad["phase"], "failed");
        assert_eq!(bad["step"], "runcmd[1]", "{bad}");
        assert!(bad["log"].to_string().contains("the disk is missing"), "{bad}");
        assert_eq!(node("after-1")["phase"], "planned");
        sandbox.muster(&["exec", "bad-1", "--", "test", "-e", "/srv/never"]).exits(1);
        let status = sandbox.muster(&["status"]).exits(3).stdout;
        assert!(status.contains("bad-1") && status.contains("failed"), "{status}");
        let logs = sandbox.muster(&["logs", "bad-1"]).success().stdout;
        assert!(logs.contains("the disk is missing"), "{logs}");
        // After the fix, the same command continues; nodes that were ready are not touched.
        sandbox.write("cluster.yaml", &text.replace("; exit 7", ""));
        sandbox.muster(&["up", "--yes"]).success();
        sandbox.muster(&["down", "--yes"]).success();
    }

    #[test]
    fn an_interrupted_up_says_how_to_resume_and_does() {
        require_nodes();
        let sandbox = new_sandbox();
        sandbox.write("cluster.yaml", &file(1, "runcmd:\n  - until test -e /srv/go; do sleep 0.05; done"));
        let interrupt = |times: usize| {
            let mut running = sandbox.start(&["up", "--jsonl"]);
            let configuring = |line: &str| line.contains("runcmd[0]");
            running.wait_line(std::time::Duration::from_mins(1), configuring).unwrap();
            for _ in 0..times {
                running.signal(nix::sys::signal::Signal::SIGINT);
                // The second signal is only distinct once the first one has been handled.
                muster_testkit::wait_for("the answer to the signal", PATIENCE, || {
                    (!running.is_running() || running.stderr().contains("Resume with")).then_some(())
                });
            }
            running.wait().exits(130)
        };
        assert!(interrupt(1).stderr.contains("muster up cluster.yaml"));
        interrupt(2);
        let held = sandbox.muster(&["status", "--json"]).exits(1).json();
        assert_eq!(held["nodes"].as_array().unwrap().len(), 1, "{held}");
        sandbox.muster(&["exec", "*", "--", "sh", "-c", "touch /srv/go"]).success();
        sandbox.muster(&["up"]).success();
        sandbox.muster(&["down", "--yes"]).success();
    }

    #[test]
    fn stopped_and_killed_nodes_are_started_again() {
        require_nodes();
        let sandbox = new_sandbox();
        sandbox.write("cluster.yaml", &file(2, "write_files:\n  - path: /srv/kept\n    content: x"));
        sandbox.muster(&["up"]).success();
        // PID 1 of a node treats this as a shutdown.
        drop(sandbox.muster(&["exec", "web-1", "--", "kill", "-TERM", "1"]));
        let stopped = muster_testkit::wait_for("web-1 to be down", PATIENCE, || {
            let status = sandbox.muster(&["status", "--json"]).json();
            (status["nodes"][0]["phase"] == "stopped").then_some(status)
        });
        assert_eq!(stopped["nodes"][1]["phase"], "ready", "{stopped}");
        let plan = sandbox.muster(&["plan"]).success().stdout;
        assert!(plan.contains("start"), "{plan}");
        sandbox.muster(&["up"]).success();
        sandbox.muster(&["exec", "*", "--", "test", "-e", "/srv/kept"]).success();
        sandbox.muster(&["down", "--yes"]).success();
    }
}

mod commands {
    use muster_testkit::{Sandbox, require_nodes};

    #[test]
    fn exec_accounts_for_every_node() {
        require_nodes();
        let sandbox = Sandbox::new(muster_testkit::program!());
        sandbox.write("cluster.yaml", "cluster: ex\ngroups:\n  web: { count: 3 }\n  db: {}\n");
        sandbox.muster(&["up"]).success();
        assert_eq!(sandbox.muster(&["exec", "web-2", "--", "hostname"]).success().stdout, "web-2\n");
        sandbox.muster(&["exec", "web-2", "--", "sh", "-c", "exit 42"]).exits(42);
        sandbox.muster(&["exec", "web-2", "--", "no-such-command"]).exits(127);
        sandbox.muster(&["exec", "web-2", "--", "sh", "-c", "kill -9 $$"]).exits(137);
        let all = sandbox.muster(&["exec", "@web,db-1", "--", "hostname"]).success().stdout;
        assert_eq!(all.lines().count(), 4, "{all}");
        assert!(all.contains("web-3  web-3"), "{all}");
        let some = sandbox
            .muster(&["exec", "--json", "web-[1-3]", "--", "sh", "-c", "test $(hostname) != web-2"])
            .exits(3)
            .json();
        let codes: Vec<i64> =
            some["nodes"].as_array().unwrap().iter().map(|node| node["code"].as_i64().unwrap()).collect();
        assert_eq!(codes, [0, 1, 0], "{some}");
        let events =
            sandbox.muster(&["exec", "--jsonl", "db-1", "--", "sh", "-c", "echo hi; exit 4"]).exits(4).json_lines();
        assert_eq!((&events[0]["text"], &events[1]["code"]), (&serde_json::json!("hi"), &serde_json::json!(4)));
        sandbox.muster(&["exec", "*", "--", "false"]).exits(1);
        let late = sandbox.muster(&["exec", "web-1", "--timeout", "300ms", "--", "sleep", "1000"]).exits(124);
        assert!(late.stderr.contains("timed out"), "{late}");
        let unknown = sandbox.muster(&["exec", "wev-1", "--", "true"]).exits(64);
        assert!(unknown.stderr.contains("db-1") && unknown.stderr.contains("web-[1-3]"), "{unknown}");
        sandbox.muster(&["exec", "-u", "nobody", "web-1", "--", "id", "-un"]).success();
        sandbox.muster(&["down", "--yes"]).success();
        let gone = sandbox.muster(&["status", "ex"]).exits(1);
        assert!(gone.stderr.contains("no cluster"), "{gone}");
    }

    #[test]
    fn every_help_has_an_example() {
        let sandbox = Sandbox::new(muster_testkit::program!());
        let help = sandbox.muster(&["--help"]).success().stdout;
        let listed = |help: &str| -> Vec<String> {
            let lines =
                help.lines().take_while(|line| !line.starts_with("Options:")).filter(|line| !line.starts_with("   "));
            lines.filter_map(|line| Some(line.strip_prefix("  ")?.split_whitespace().next()?.to_owned())).collect()
        };
        let mut commands = listed(&help);
        for group in ["gossip", "state", "file"] {
            let below = listed(&sandbox.muster(&[group, "-h"]).success().stdout);
            commands.extend(below.iter().filter(|name| *name != "help").map(|name| format!("{group} {name}")));
        }
        commands.extend(["node addresses", "node set", "data transfer", "compat setup-links"].map(str::to_owned));
        assert!(commands.len() > 55, "{commands:?}");
        for name in commands {
            let help = sandbox.muster(&name.split(' ').chain(["--help"]).collect::<Vec<_>>()).success().stdout;
            assert!(help.contains("Examples:\n") && help.contains(&format!("  muster {name}")), "{name}: {help}");
        }
    }

    #[test]
    fn mistakes_have_their_exit_codes_and_hints() {
        let sandbox = Sandbox::new(muster_testkit::program!());
        sandbox.write("image.yaml", "cluster: x\ngroups:\n  web: { image: hots }\n");
        let cases: [(&[&str], i32, &str); 9] = [
            (&["validate", "image.yaml"], 65, "did you mean `host`?"),
            (&["up"], 64, "give a cluster file"),
            (&["up", "nowhere.yaml"], 64, "nowhere.yaml"),
            (&["status"], 64, "muster up"),
            (&["status", "nothing"], 1, "no cluster"),
            (&["up", "."], 65, "folder"),
            (&["explain", "M9999"], 64, "lists all codes"),
            (&["frobnicate"], 64, "unrecognized"),
            (&["validate", "bad.yaml"], 65, "bad.yaml:"),
        ];
        sandbox.write("bad.yaml", "cluster: x\ngroups:\n  web: { cuont: 3 }\n");
        for (arguments, code, words) in cases {
            let output = sandbox.muster(arguments).exits(code);
            assert!(output.stderr.contains(words), "{output}");
        }
        let good = sandbox.write("good.yaml", "cluster: x\ngroups:\n  web: { count: 3 }\n");
        sandbox.muster(&["validate", good.to_str().unwrap()]).success();
        let json = sandbox.muster(&["validate", "--json", "bad.yaml"]).exits(65).json();
        assert!(json.to_string().contains("bad.yaml"), "{json}");
        // None of these commands created a cluster.
        assert!(!sandbox.state().join("clusters").exists());
    }

    #[test]
    fn render_prints_what_a_node_is_given() {
        let sandbox = Sandbox::new(muster_testkit::program!());
        let text = "cluster: r\nvars: { word: hello }\ngroups:\n  db: {}\n  web:\n    count: 2\n    files:\n      /etc/app: \"{{ vars.word }} {{ getip('db') }}\\n\"\n";
        sandbox.write("cluster.yaml", text);
        let waits = sandbox.muster(&["file", "render", "--node", "web-1"]).exits(64);
        assert!(waits.stderr.contains("db-1") && waits.stderr.contains("--address"), "{waits}");
        let rendered =
            sandbox.muster(&["file", "render", "--node", "web-1", "--address", "db-1=10.9.8.7"]).success().stdout;
        assert!(rendered.starts_with("#cloud-config\n") && rendered.contains("hello 10.9.8.7"), "{rendered}");
        let all = sandbox.muster(&["file", "render", "--any-address", "203.0.113.7,10.0.0.7"]).success().stdout;
        assert!(all.contains("--- # web-2") && all.contains("hello 203.0.113.7"), "{all}");
        sandbox.muster(&["file", "render", "--node", "web-9"]).exits(64);
    }
}

mod scale {
    use muster_testkit::{Sandbox, require_nodes};

    const FILE: &str = "cluster: sized\ngroups:\n  web: { count: 1..3 }\n  db: { count: 1 }\n";

    fn names(document: &serde_json::Value) -> Vec<&str> {
        document["nodes"].as_array().unwrap().iter().map(|node| node["name"].as_str().unwrap()).collect()
    }

    #[test]
    fn groups_grow_and_shrink_and_up_keeps_the_number() {
        require_nodes();
        let sandbox = Sandbox::new(muster_testkit::program!());
        let file = sandbox.write("sized.yaml", FILE);
        let file = file.to_str().unwrap();
        sandbox.muster(&["up", file]).success();
        // The file is found again from any folder.
        let scaled = sandbox.muster(&["scale", "sized", "web=3", "--json"]).success().json();
        assert_eq!(names(&scaled), ["web-1", "web-2", "web-3", "db-1"], "{scaled}");
        let counts = &scaled["counts"];
        assert_eq!((&counts["created"], &counts["kept"], &counts["touched"]), (&2.into(), &2.into(), &2.into()));
        assert_eq!(names(&sandbox.muster(&["up", "--json", file]).success().json()).len(), 4);
        let asks = sandbox.muster(&["scale", "web=-1"]).exits(64);
        assert!(asks.stderr.contains("add `--yes`"), "{asks}");
        let scaled = sandbox.muster(&["scale", "web=-1", "--yes"]).success();
        assert!(scaled.stderr.contains("changed 1 of 4 nodes: 1 removed"), "{scaled}");
        assert_eq!(names(&sandbox.muster(&["status", "--json"]).success().json()), ["db-1", "web-1", "web-2"]);
        for (word, code, expected) in [
            ("web=4", 65, "choose a number from 1 to 3, or change `count`"),
            ("db=2", 65, "change `count` to a range such as 1..2"),
            ("webs=2", 64, "did you mean `web`?"),
            ("web", 64, "no group given"),
        ] {
            let refused = sandbox.muster(&["scale", word]).exits(code);
            assert!(refused.stderr.contains(expected), "{refused}");
        }
        assert!(sandbox.muster(&["scale", "web=4"]).exits(65).stderr.contains("sized.yaml:3"));
        fs_err::remove_file(file).unwrap();
        // The saved copy of the file still applies.
        let scaled = sandbox.muster(&["scale", "web=1", "--yes"]).success();
        assert!(scaled.stderr.contains("sized.yaml not found") && scaled.stderr.contains("1 removed"), "{scaled}");
        sandbox.muster(&["down", "--yes", "sized"]).success();
    }
}

mod machine {
    use muster_testkit::Sandbox;

    #[test]
    fn doctor_tells_what_this_machine_can_do_and_changes_nothing() {
        let sandbox = Sandbox::new(muster_testkit::program!());
        let before = sandbox.traces();
        let reported = sandbox.muster(&["doctor", "--json"]);
        let report = reported.json();
        let local = &report["providers"][0];
        assert_eq!((&report["version"], &local["provider"]), (&1.into(), &"local".into()), "{report}");
        let can = muster_testkit::supports_nodes();
        assert_eq!(local["verdict"] != "bad", can, "{report}");
        let reported = reported.exits(i32::from(!can));
        assert_eq!(reported.stderr, "");
        let findings = local["findings"].as_array().unwrap();
        for topic in ["kernel", "permission", "namespaces", "overlay", "cgroups", "inotify", "disk", "image debian-12"]
        {
            assert!(findings.iter().any(|finding| finding["topic"] == topic), "{topic}: {report}");
        }
        for trouble in findings.iter().filter(|finding| finding["verdict"] != "good") {
            assert!(trouble["costs"].is_string() && trouble["remedy"].is_string(), "{trouble}");
        }
        assert_eq!(sandbox.traces(), before);
        assert!(!sandbox.state().exists(), "it creates no state");
    }
}
