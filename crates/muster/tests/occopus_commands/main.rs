//! The program under the names of the Occopus commands.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod examples;
mod files;
mod import;
mod links;
mod scripts;
mod table;

use muster_testkit::{Sandbox, program};

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!())
}
