//! An emulated arm64 machine in a cluster of x86-64 hosts.

use std::path::Path;

use muster_testkit::{Sandbox, SshHosts, copy_program, guide, skipped};

#[test]
#[ignore = "soak arm64"]
fn a_host_of_another_architecture_runs_a_service_and_tasks() {
    let Some(for_arm64) = std::env::var_os("MUSTER_TEST_ARM64") else {
        skipped("`cargo xtask soak arm64` builds the program for arm64")
    };
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("muster");
    copy_program(&crate::program(), &program);
    copy_program(Path::new(&for_arm64), &folder.path().join("muster-aarch64"));

    let hosts = SshHosts::with_program(1, &program);
    let sandbox = Sandbox::new(program)
        .with_variable("SSH_CONFIG", hosts.config().display().to_string())
        .with_variable("SSH_KEY", hosts.key().display().to_string())
        .with_variable("TOOLS", concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools").to_owned());
    guide::run_script(&sandbox, &guide::scripts(&["ssh_hosts/vm/arm64_image"]));

    let _inside = hosts.enter();
    guide::run_script(&sandbox, &guide::scripts(&["recipes/site/functions", "ssh_hosts/vm/arm64"]));
}
