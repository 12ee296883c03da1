//! Highly available services, with the whole program on sandbox nodes. No controller runs in any of these tests.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod faults;
mod operation;
mod sirikata;
mod types;

use muster_testkit::PATIENCE;
use muster_testkit::services::Storage;
use muster_testkit::{Output, Sandbox, require_nodes, wait_for};
use serde_json::Value;

/// The cluster `ha`, whose nodes share a folder.
struct Lab {
    sandbox: Sandbox,
    storage: Storage,
}

impl Lab {
    fn new() -> Self {
        require_nodes();
        Self::of(Sandbox::new(env!("CARGO_BIN_EXE_muster")))
    }

    fn of(sandbox: Sandbox) -> Self {
        Self { storage: Storage::new(&sandbox), sandbox }
    }

    /// Writes a file with these further keys of the group `n` and these further sections.
    fn describe(&self, group: &str, sections: &str) {
        let file = format!(
            "cluster: ha\ngroups:\n  n: {{ mounts: {{ /shared: {{ from: ./shared, write: true }} }}, {group} }}\n{sections}\n"
        );
        self.sandbox.write("cluster.yaml", &file);
    }

    fn muster(&self, line: &str) -> Output {
        self.sandbox.muster(&line.split(' ').collect::<Vec<_>>())
    }

    fn shell(&self, node: &str, script: &str) -> Output {
        self.sandbox.muster(&["exec", node, "--", "bash", "-c", script])
    }

    fn until(&self, node: &str, script: &str) {
        wait_for(script, PATIENCE, || (self.shell(node, script).code == 0).then_some(()));
    }

    fn service(&self, name: &str) -> Value {
        self.muster(&format!("service status {name} --json")).json()["services"][0].clone()
    }

    fn node_of(&self, name: &str) -> String {
        self.service(name)["node"].as_str().unwrap().to_owned()
    }

    /// Waits until a service runs with a higher token than it had.
    fn restarted(&self, before: &Value) -> Value {
        wait_for("a restart", PATIENCE, || {
            let now = self.service(before["name"].as_str().unwrap());
            (now["state"] == "running" && now["fence"].as_u64() > before["fence"].as_u64()).then_some(now)
        })
    }
}

#[track_caller]
fn assert_says(output: &Output, text: &str) {
    assert!(output.stdout.contains(text) || output.stderr.contains(text), "`{text}` is missing: {output}");
}
