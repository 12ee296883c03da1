//! Highly available services, with the whole program on sandbox nodes. A controller runs only where a test says so.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod faults;
mod health;
mod operation;
mod plans;
mod renewal;
mod sirikata;
mod types;

use muster_testkit::PATIENCE;
use muster_testkit::services::Storage;
use muster_testkit::{Output, Running, Sandbox, require_nodes, wait_for};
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

    /// Starts a controller.
    fn serve(&self, words: &[&str]) -> Running {
        let mut running = self.sandbox.start(&[&["serve", "--jsonl", "--listen", "127.0.0.1:0"], words].concat());
        assert!(running.wait_line(PATIENCE, |_| true).is_some(), "{}", running.stderr());
        running
    }

    /// Waits until the controller has a value for this metric with its labels.
    fn metric(&self, series: &str) -> i64 {
        wait_for(series, PATIENCE, || {
            let mut curl = std::process::Command::new("curl");
            curl.args(["-sS", "http://muster/metrics", "--unix-socket"])
                .arg(self.sandbox.runtime().join("controller.sock"));
            Running::start(curl)
                .wait()
                .success()
                .stdout
                .lines()
                .find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
        })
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
