//! Copies between this machine, nodes and real storage servers, with the whole program.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[cfg(feature = "azblob")]
mod azure;
mod dataavenue;
mod kills;
mod nodes;
mod recipe;
mod systems;
mod tasks;
mod transfers;

use muster_testkit::PATIENCE;
use muster_testkit::storage::{content, with_keys};
use muster_testkit::{Output, Running, Sandbox, guide, wait_for};
use serde_json::Value;

/// Three parts.
const LARGE: usize = (16 << 20) + 12_345;
const ODD_NAMES: [&str; 5] = ["a b/it's \"x\".txt", "line\nbreak", "ü+%20&?#.txt", " edges ", "-n"];

struct Lab(Sandbox);

impl Lab {
    fn new() -> Self {
        Self(with_keys(Sandbox::new(env!("CARGO_BIN_EXE_muster"))))
    }

    fn start(&self, line: &str) -> Running {
        self.0.start(&line.split(' ').collect::<Vec<_>>())
    }

    fn muster(&self, line: &str) -> Output {
        self.start(line).wait_within(PATIENCE)
    }

    fn json(&self, line: &str) -> Value {
        self.muster(&format!("--json {line}")).success().json()
    }

    #[track_caller]
    fn shell(&self, script: &str) -> String {
        guide::shell(&self.0, script).wait_within(PATIENCE).success().stdout
    }

    fn write(&self, name: &str, seed: u64, bytes: usize) {
        fs_err::write(self.0.write(name, ""), content(seed, bytes)).unwrap();
    }

    /// The folder `tree`, with seven files.
    fn write_tree(&self) {
        self.write("tree/sub/large", 1, LARGE);
        self.write("tree/empty", 0, 0);
        for name in ODD_NAMES {
            self.0.write(&format!("tree/{name}"), name);
        }
    }

    fn serve(&self, words: &str) -> Running {
        let mut controller = self.start(format!("serve --jsonl --listen 127.0.0.1:0 {words}").trim());
        assert!(controller.wait_line(PATIENCE, |_| true).is_some(), "{}", controller.stderr());
        controller
    }

    /// Waits until the newest transfer has stored a part.
    fn wait_for_a_part(&self) -> Value {
        wait_for("a part", PATIENCE, || {
            let newest = self.json("transfer ls")["transfers"].as_array()?.last()?.clone();
            (newest["counts"]["bytes"].as_u64() > Some(0) && newest["state"] == "running").then_some(newest)
        })
    }

    /// Kills the process of the background transfers, if there is one.
    fn kill_runner(&self) {
        self.signal_runner("KILL");
    }

    fn signal_runner(&self, signal: &str) {
        self.shell(&format!(r#"pkill -{signal} -f "^muster transfer-runner $XDG_STATE_HOME" || true"#));
    }
}

#[track_caller]
fn assert_says(output: &Output, text: &str) {
    assert!(output.stdout.contains(text) || output.stderr.contains(text), "`{text}` is missing: {output}");
}
