//! A plug-in with only the required operations, whose machines run real agents.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use muster_testkit::guide::assert_lines;
use muster_testkit::{Boot, CloudMachines, PATIENCE, wait_for};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{sandbox_with, write_program};

const IMAGE: &str = "with-agent";

/// Lists a machine as running until it is destroyed.
struct Cloud {
    machines: CloudMachines,
    /// The field `machine` of each request, by the last byte of its addresses, which is also its id.
    created: Mutex<BTreeMap<u8, Value>>,
    next: AtomicU8,
}

type Lab = muster_testkit::Lab<Plugin>;

struct Plugin {
    cloud: Arc<Cloud>,
    _plugins: TempDir,
}

fn private(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 92, 1, number)
}

impl Cloud {
    fn answer(&self, operation: &str, request: &Value) -> Value {
        match operation {
            "describe" => json!({ "protocol": 1, "visible_within_s": 0 }),
            "list" => {
                let entry = |(number, machine): (&u8, &Value)| {
                    let (id, name, tags) = (number.to_string(), &machine["name"], &machine["tags"]);
                    json!({ "id": id, "name": name, "tags": tags, "state": "running", "address": private(*number) })
                };
                json!({ "account": "the lab", "machines": self.created.lock().iter().map(entry).collect::<Vec<_>>() })
            }
            "create" => {
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                self.created.lock().insert(number, request["machine"].clone());
                self.boot(number);
                json!({ "id": number.to_string() })
            }
            "destroy" => {
                let id = request["id"].as_str().unwrap();
                self.created.lock().retain(|number, _| number.to_string() != id);
                self.machines.remove(id);
                json!({})
            }
            _ => panic!("`{operation}` was not offered"),
        }
    }

    fn boot(&self, number: u8) {
        let script = self.created.lock()[&number]["user_data"].as_str().unwrap().to_owned();
        let (id, user_data) = (&number.to_string(), script.as_bytes());
        self.machines.boot(&Boot { id, private: private(number), public: None, user_data, image: Some(IMAGE) });
    }

    fn numbers_of(&self, node: &str) -> Vec<u8> {
        self.created
            .lock()
            .iter()
            .filter(|(_, machine)| machine["hostname"] == node)
            .map(|(number, _)| *number)
            .collect()
    }
}

fn up(rest: &str) -> Lab {
    let (machines, plugins) = (CloudMachines::new(), tempfile::tempdir().unwrap());
    let (sandbox, inside) = (sandbox_with(plugins.path()), machines.enter());
    machines.route_private();
    machines.image_with_program(IMAGE, sandbox.program());
    let programs = machines.image(Some(IMAGE)).join("usr/local/bin");
    fs_err::create_dir_all(&programs).unwrap();
    write_program(&programs, "reboot", "exec /usr/sbin/poweroff");

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let relay = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; echo \"$0 $(cat)\" >&3; cat <&3");
    write_program(plugins.path(), "muster-provider-bare", &format!("exec bash -c '{relay}' \"$1\""));
    let cloud = Arc::new(Cloud { machines, created: Mutex::default(), next: AtomicU8::new(1) });
    let serving = Arc::downgrade(&cloud);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let line = BufReader::new(&stream).lines().next().and_then(Result::ok).unwrap_or_default();
            // A call may be ended at any point.
            let Some((operation, request)) = line.split_once(' ') else { continue };
            let (Some(cloud), Ok(request)) = (serving.upgrade(), serde_json::from_str(request)) else { continue };
            writeln!(stream, "{}", cloud.answer(operation, &request)).ok();
        }
    });
    sandbox.write("cluster.yaml", &format!("cluster: demo\nprovider: bare\n{rest}\n"));
    sandbox.muster(&["up", "--yes"]).success();
    Lab::with(sandbox, Plugin { cloud, _plugins: plugins }).inside(inside)
}

fn down(lab: &Lab) {
    assert_lines(&lab.sandbox.muster(&["down", "--yes"]).success(), "nothing is left");
    assert!(lab.cloud.created.lock().is_empty());
}

#[test]
fn a_node_is_rebooted_from_inside_and_is_not_stopped() {
    let lab = up("groups: { web: }");
    let sandbox = &lab.sandbox;
    let cloud = &lab.cloud;
    assert_lines(&sandbox.muster(&["exec", "web-1", "--", "hostname", "-f"]).success(), "web-1");
    sandbox.muster(&["access", "rotate", "--yes"]).success();
    let reboot = sandbox.start(&["node", "reboot", "web-1", "--yes"]);
    wait_for("the shutdown", PATIENCE, || {
        assert!(reboot.is_running(), "{}", reboot.stderr());
        (!cloud.machines.is_running("1")).then_some(())
    });
    cloud.boot(1);
    reboot.wait().success();
    assert_lines(&sandbox.muster(&["node", "stop", "web-1", "--yes"]).exits(1), "does not shut down");
    assert_lines(&sandbox.muster(&["status"]).success(), "web-1 ready");
    down(&lab);
}

#[test]
fn provider_test_leaves_the_machines_of_clusters_alone() {
    let lab = up("groups: { web: }");
    let only = "a_destroyed_machine_is_listed_no_more,the_console_keeps_to_the_limit";
    let test = lab.sandbox.muster(&["provider", "test", "bare", "--yes", "--only", only]);
    assert_lines(&test.success(), "1 passed, 1 skipped, 0 failed");
    assert_eq!(lab.cloud.created.lock().keys().collect::<Vec<_>>(), [&1]);
    down(&lab);
}

#[test]
#[ignore = "soak plugins"]
fn healing_replaces_a_machine_that_cannot_be_rebooted() {
    let lab = up("healing: { quarantine: 2s, patience: 2s }\ngroups: { web: { count: 3, disposable: true } }");
    let sandbox = &lab.sandbox;
    let cloud = &lab.cloud;
    let (controller, hung) = (sandbox.start(&["serve", "--listen", "127.0.0.1:0"]), cloud.numbers_of("web-2"));
    cloud.machines.power_off(&hung[0].to_string());
    wait_for("another machine", Duration::from_mins(10), || (cloud.numbers_of("web-2") == [4]).then_some(()));
    wait_for("the node", PATIENCE, || (sandbox.muster(&["status"]).code == 0).then_some(()));
    assert_eq!(cloud.created.lock().len(), 3);
    assert_lines(&sandbox.muster(&["audit"]).success(), "web-2: decided to reboot\nweb-2: decided to replace");
    controller.kill();
    down(&lab);
}

#[test]
#[ignore = "soak plugins"]
fn provider_test_fails_if_machines_ignore_a_reboot() {
    let lab = up("groups: { web: { count: 0..1 } }");
    write_program(&lab.cloud.machines.image(Some(IMAGE)).join("usr/local/bin"), "reboot", "true");
    let case = muster_provider::contract::names().into_iter().find(|case| case.contains("reboot")).unwrap();
    let test = lab.sandbox.start(&["provider", "test", "bare", "--yes", "--only", case]);
    assert_lines(&test.wait_within(std::time::Duration::from_mins(15)).exits(1), "it still runs");
    down(&lab);
}
