//! Copies between this machine, nodes and real storage servers, with the whole program.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod answers;
#[cfg(feature = "azblob")]
mod azure;
mod contract;
mod dataavenue;
mod kills;
mod machines;
mod model;
mod nodes;
mod recipe;
mod systems;
mod tasks;
mod transfers;

use muster_testkit::PATIENCE;
use muster_testkit::storage::{content, with_keys};
use muster_testkit::{Output, Running, Sandbox, guide, program, wait_for};
use serde_json::Value;

/// Three parts.
const LARGE: usize = (16 << 20) + 12_345;
const ODD_NAMES: [&str; 5] = ["a b/it's \"x\".txt", "line\nbreak", "ü+%20&?#.txt", " edges ", "-n"];

/// Functions for scripts. `plain` runs a program that cannot read everything, also as root.
const FUNCTIONS: &str = r#"
exits() { local code=0; "${@:2}" >said 2>&1 || code=$?; [ $code = $1 ] || { echo "exit code $code"; tail said; false; } >&2; }
says() { grep -aq "$1" said || { tail said >&2; false; }; }
same() { [ "$1" = "$2" ] || { echo "expected '$1', got '$2'" >&2; false; }; }
plain() { if [ $UID = 0 ]; then setpriv --bounding-set -dac_override,-dac_read_search "$@"; else "$@"; fi; }
set -E; trap 'echo "failed: $(sed -n "${BASH_LINENO[0]:-$LINENO}p" <<<"$BASH_EXECUTION_STRING")" >&2' ERR
"#;
const NO_SFTP: &str = "echo subsystem request failed >&2; false";

/// The command of OpenSSH's SFTP server.
fn openssh(options: &str) -> String {
    format!("{} {options}", muster_testkit::storage::unpacked("lib/openssh/sftp-server").display())
}

struct Lab(Sandbox);

impl Lab {
    fn new() -> Self {
        Self(with_keys(Sandbox::new(program!())))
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

    #[track_caller]
    fn script(&self, script: &str) -> String {
        self.shell(&format!("{FUNCTIONS}{script}"))
    }

    /// Makes every host this machine, with this command as its SFTP server.
    fn with_ssh(self, server: &str) -> Self {
        let script = format!("#!/bin/bash\ncd\n[ \"${{!#}}\" = sftp ] || exec sh -c \"${{!#}}\"\n{server}\n");
        let folder = self.0.write("bin/script", &script).with_file_name("");
        self.shell("install bin/script bin/ssh");
        Self(self.0.with_variable("PATH", format!("{}:/usr/bin:/bin", folder.display())))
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
            let newest = self.json("data transfer ls")["transfers"].as_array()?.last()?.clone();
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
