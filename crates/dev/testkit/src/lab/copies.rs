//! Gives a lab files to copy and the keys of the storage servers, and observes its transfers.

use serde_json::Value;

use crate::storage::{content, with_keys};
use crate::stripped::built_program;
use crate::{Lab, PATIENCE, Sandbox, guide, wait_for};

/// Three parts.
pub const LARGE: usize = (16 << 20) + 12_345;
pub const ODD_NAMES: [&str; 5] = ["a b/it's \"x\".txt", "line\nbreak", "ü+%20&?#.txt", " edges ", "-n"];

/// Functions for scripts. `plain` runs a program that cannot read everything, also as root.
const FUNCTIONS: &str = r#"
exits() { local code=0; "${@:2}" >said 2>&1 || code=$?; [ $code = $1 ] || { echo "exit code $code"; tail said; false; } >&2; }
says() { grep -aq "$1" said || { tail said >&2; false; }; }
same() { [ "$1" = "$2" ] || { echo "expected '$1', got '$2'" >&2; false; }; }
plain() { if [ $UID = 0 ]; then setpriv --bounding-set -dac_override,-dac_read_search "$@"; else "$@"; fi; }
set -E; trap 'echo "failed: $(sed -n "${BASH_LINENO[0]:-$LINENO}p" <<<"$BASH_EXECUTION_STRING")" >&2' ERR
"#;

pub struct Copies;

impl Lab<Copies> {
    pub fn new() -> Self {
        Self::of(with_keys(Sandbox::new(built_program())))
    }

    pub fn of(sandbox: Sandbox) -> Self {
        Self::with(sandbox, Copies)
    }

    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        guide::shell(&self.sandbox, script).wait_within(PATIENCE).success().stdout
    }

    #[track_caller]
    pub fn script(&self, script: &str) -> String {
        self.shell(&format!("{FUNCTIONS}{script}"))
    }

    /// Makes every host this machine, with this command as its SFTP server.
    pub fn with_ssh(mut self, server: &str) -> Self {
        let script = format!("#!/bin/bash\ncd\n[ \"${{!#}}\" = sftp ] || exec sh -c \"${{!#}}\"\n{server}\n");
        let folder = self.sandbox.write("bin/script", &script).with_file_name("");
        self.shell("install bin/script bin/ssh");
        self.sandbox.set_variable("PATH", format!("{}:/usr/bin:/bin", folder.display()));
        self
    }

    pub fn write(&self, name: &str, seed: u64, bytes: usize) {
        fs_err::write(self.sandbox.write(name, ""), content(seed, bytes)).unwrap();
    }

    /// The folder `tree`, with seven files.
    pub fn write_tree(&self) {
        self.write("tree/sub/large", 1, LARGE);
        self.write("tree/empty", 0, 0);
        for name in ODD_NAMES {
            self.sandbox.write(&format!("tree/{name}"), name);
        }
    }

    /// Waits until the newest transfer has stored a part.
    pub fn wait_for_a_part(&self) -> Value {
        wait_for("a part", PATIENCE, || {
            let newest = self.json("data transfer ls")["transfers"].as_array()?.last()?.clone();
            (newest["counts"]["bytes"].as_u64() > Some(0) && newest["state"] == "running").then_some(newest)
        })
    }

    /// Kills the process of the background transfers, if there is one.
    pub fn kill_runner(&self) {
        self.signal_runner("KILL");
    }

    pub fn signal_runner(&self, signal: &str) {
        self.shell(&format!(r#"pkill -{signal} -f "^muster transfer-runner $XDG_STATE_HOME" || true"#));
    }
}
