//! Checks that files and programs which were written for the last release work with today's program.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod api;
mod client;
mod files;
mod guides;
mod python;
mod release;

use muster_testkit::{Sandbox, program};

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}
