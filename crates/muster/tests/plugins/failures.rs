//! Plug-ins that hang, crash or print nonsense, and commands that must run none.

use std::process::Command;

use muster_testkit::guide::assert_lines;
use muster_testkit::{PATIENCE, Sandbox, scenarios, wait_for};
use tempfile::TempDir;

use crate::{sandbox_with, write_program};

const DESCRIBE: &str = r#"[ "$1" != describe ] || exec echo '{"protocol": 1, "visible_within_s": 0}'"#;
const SWEEP: [&str; 6] = ["state", "sweep", "--provider", "odd", "--dry-run", "--settings"];

/// The plug-in `odd`, whose script runs in its own folder.
fn plugin(script: &str) -> (TempDir, Sandbox) {
    let folder = tempfile::tempdir().unwrap();
    write_program(folder.path(), "muster-provider-odd", &format!("cd '{}'\n{script}", folder.path().display()));
    let sandbox = sandbox_with(folder.path());
    (folder, sandbox)
}

fn sweep(settings: &str) -> Vec<&str> {
    SWEEP.into_iter().chain([settings]).collect()
}

scenarios! {
    "failures.scenarios.md":
    only_a_valid_answer_counts_as_an_empty_list,
    another_version_of_the_protocol_is_refused,
    reading_a_file_and_an_unconfirmed_test_run_no_plugin,
    a_remote_operator_cannot_send_the_credentials_of_the_controller_elsewhere,
    settings_that_name_secrets_are_refused_without_a_cluster_file,
    errors_hide_a_credential_also_if_it_is_escaped,
}

#[test]
fn a_plugin_that_hangs_ends_with_its_children_at_the_limit_and_with_muster() {
    let (folder, sandbox) = plugin(&format!("{DESCRIBE}\nflock lock sh -c ': >started; sleep 600' & wait"));
    let assert_ended = || {
        let free = Command::new("flock").args(["-w", "60"]).arg(folder.path().join("lock")).arg("true").status();
        assert!(free.unwrap().success(), "a process of the plug-in is left");
    };
    let running = sandbox.start(&sweep("{}"));
    wait_for("the plug-in", PATIENCE, || folder.path().join("started").exists().then_some(()));
    running.kill();
    assert_ended();
    assert_lines(&sandbox.muster(&sweep("{ timeout: 1s }")), "muster-provider-odd has not answered within 1s");
    assert_ended();
}
