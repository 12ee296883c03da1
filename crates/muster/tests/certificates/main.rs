//! Named CAs and their certificates on nodes, checked with the programs that use them.

mod checkers;
mod commands;
mod import;
mod nodes;
mod rotation;
mod servers;

use std::time::Duration;

use muster_testkit::{Output, PATIENCE, Running, Sandbox, guide, program};

/// `fails CODE TEXT COMMAND...` requires that exit code and that text; `says TEXT COMMAND...` the same for a success.
const FUNCTIONS: &str = r#"
fails() {
  local code=0 printed; printed=$("${@:3}" 2>&1) || code=$?
  [[ $code == $1 && $printed == *$2* ]] || { echo "${*:3}: expected $1 and '$2', got $code: $printed" >&2; return 1; }
}
says() { fails 0 "$@"; }
strictly() { openssl verify -x509_strict -crl_check "$@"; }
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
"#;

struct Lab(Sandbox);

impl Lab {
    fn new() -> Self {
        Self(Sandbox::new(program!()))
    }

    fn with_images() -> Self {
        Self(Sandbox::new(program!()).with_images())
    }

    #[track_caller]
    fn run(&self, script: &str) -> Output {
        self.start(script).wait_within(Duration::from_mins(20)).success()
    }

    fn start(&self, script: &str) -> Running {
        guide::shell(&self.0, &format!("{FUNCTIONS}{script}"))
    }

    fn serve(&self) -> Running {
        let mut running = self.0.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0"]);
        assert!(running.wait_line(PATIENCE, |_| true).is_some(), "{}", running.stderr());
        running
    }
}
