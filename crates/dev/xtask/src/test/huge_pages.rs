//! Keeps the program in memory as huge pages while tests run. They start it thousands of times, and each start would otherwise
//! take a thousand page faults.

use std::process::{Child, Stdio};

use anyhow::{Context as _, Result};

use crate::linted;
use crate::out::say;
use crate::shell::command;

const KEEP: &str = include_str!("huge_pages.py");

/// Releases the memory when it is dropped.
#[must_use]
pub(super) struct HugePages(Child);

impl HugePages {
    pub(super) fn keep_program() -> Result<Self> {
        let program = linted::program()?;
        let target = program.ancestors().nth(2).context("the program is in the folder of its profile")?;
        let for_hosts = target.join("tmp/packed/muster");

        let mut keep = command("python3", &["-c", KEEP]);
        keep.args([program, &for_hosts]).stdin(Stdio::piped());
        keep.spawn().map(Self).context("cannot start python3")
    }
}

impl Drop for HugePages {
    fn drop(&mut self) {
        // Waiting closes its input.
        if !self.0.wait().is_ok_and(|status| status.success()) {
            say("warning: the program was not kept in memory, so the tests were slower");
        }
    }
}
