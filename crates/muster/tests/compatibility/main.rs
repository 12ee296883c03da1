//! Checks that what the manual of the last release shows works with today's program.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod api;
mod commands;
mod files;
mod guides;
mod python;
mod release;

use muster_testkit::{Sandbox, program};

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}
