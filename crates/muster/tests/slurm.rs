//! Slurm clusters in practice: created, used, grown, shrunk, broken, repaired and removed. Also runs the commands of the guide.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "slurm/elastic.rs"]
mod elastic;
#[path = "slurm/jobs.rs"]
mod jobs;
#[path = "slurm/limits.rs"]
mod limits;
#[path = "slurm/production.rs"]
mod production;
#[path = "slurm/programs.rs"]
mod programs;
#[path = "slurm/recorded.rs"]
mod recorded;
#[path = "slurm/story.rs"]
mod story;
#[path = "slurm/upgrade.rs"]
mod upgrade;

use std::time::Duration;

use muster_testkit::{Sandbox, program, require_nodes, skipped};

/// Without a cache, a base image is built and packages are downloaded.
const COLD_TIMEOUT: Duration = Duration::from_mins(10);

fn require_debian_nodes() {
    if std::process::Command::new("mmdebstrap").arg("--version").output().is_err() {
        skipped("images are made by mmdebstrap, which is not installed");
    }
    require_nodes();
}

fn new_sandbox() -> Sandbox {
    Sandbox::new(program!()).with_images()
}

#[test]
#[ignore = "soak slurm"]
fn every_command_of_the_slurm_guide_does_what_the_page_says() {
    require_debian_nodes();
    let page = fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/slurm.md")).unwrap();
    let sandbox = new_sandbox();
    let before = sandbox.traces();
    muster_testkit::guide::run(&sandbox, &page);
    muster_testkit::Traces::assert_same(&before, &sandbox.traces());
}
