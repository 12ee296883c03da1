//! The plug-in for libvirt with the real daemon, whose machines are emulated.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use muster_testkit::{Network, PATIENCE, Qemu, Running, Sandbox, figure, guide, images, require_networks, skipped};
use serde_json::Value;

use crate::{PLUGINS, sandbox_with, write_program};

const GUIDE: &str = include_str!("../../../../docs/guides/plugins.md");
const DAEMON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plugins/libvirt.sh");
const GUEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plugins/libvirt_guest.sh");
const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools");
const IMAGE: &str = "debian-12.qcow2";
/// They read the id of the boot over SSH, which the small guest lacks.
const CASES_WITH_LOGIN: [&str; 2] = ["stop_and_start_keep_the_address", "a_reboot_keeps_address_and_data"];

/// Returns the last arguments of the daemon's script, and may write files to the folder.
type Guest = fn(&Qemu, &Path) -> Vec<OsString>;

/// Debian with cloud-init and sshd, like a cloud image.
fn debian(qemu: &Qemu, _folder: &Path) -> Vec<OsString> {
    let builder = sandbox_with(&qemu.program().with_file_name("")).with_images();
    let packages = "openssh-server,sudo,ifupdown,isc-dhcp-client";
    let build = builder.start(&["image", "build", "debian-12", "--provider", "qemu", "--with", packages, "--json"]);
    let built = build.wait_within(Duration::from_mins(20)).success().json();
    let layer = images().join("images/qemu/layers").join(built["images"][0]["id"].as_str().unwrap());
    vec![layer.join("root/disk.qcow2").into()]
}

/// Boots in seconds, and has no agent.
fn small(qemu: &Qemu, folder: &Path) -> Vec<OsString> {
    let (disk, mut build) = (folder.join("disk"), Command::new("sh"));
    build.arg(GUEST).arg(format!("{TOOLS}/bin/busybox")).arg(&disk);
    Running::start(build).wait().success();
    // With this argument, the initrd runs the `init` of the disk.
    let kernel: Value = serde_json::from_str(&qemu.kernel("console=ttyS0 agent=yes")).unwrap();
    let parts = ["file", "initrd", "arguments"].map(|key| kernel[key].as_str().unwrap().into());
    std::iter::once(disk.into()).chain(parts).collect()
}

#[test]
fn the_plugin_passes_its_own_tests() {
    let mut command = Command::new("python3");
    command.arg("-B").arg(format!("{PLUGINS}/tests/test_libvirt.py"));
    Running::start(command).wait_within(PATIENCE).success();
}

/// Runs a test in a network of its own, with a daemon that must have only the image afterwards.
fn with_daemon(guest: Guest, test: impl FnOnce(&Sandbox)) {
    require_networks();
    if !Path::new(TOOLS).join("usr/sbin/libvirtd").exists() {
        skipped("libvirt is not unpacked; `cargo xtask soak plugins` does it");
    }
    let folder = tempfile::tempdir().unwrap();
    let guest = guest(&Qemu::unpacked(), folder.path());
    let network = Network::new();
    let _inside = network.enter();
    let mut start = Command::new("unshare");
    start.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", DAEMON, TOOLS]);
    start.arg(folder.path()).arg(IMAGE).args(guest);
    let mut daemon = Running::start(start);
    assert!(daemon.wait_line(PATIENCE, |line| line.trim() == "ready").is_some(), "{}", daemon.stderr());
    let enter = format!("exec nsenter --mount=/proc/{0}/ns/mnt --pid=/proc/{0}/ns/pid_for_children", daemon.pid());
    for program in ["virsh", "genisoimage"] {
        write_program(folder.path(), program, &format!("{enter} /usr/bin/{program} \"$@\""));
    }
    write_program(
        folder.path(),
        "muster-provider-libvirt",
        &format!("exec '{PLUGINS}/muster-provider-libvirt' \"$@\""),
    );

    let sandbox = sandbox_with(folder.path());
    test(&sandbox);
    let list = "virsh -q -c qemu:///system 'list --all --name; vol-list default' | awk 'NF { print $1 }'";
    assert_eq!(guide::shell(&sandbox, list).wait().success().stdout.trim(), IMAGE);
}

#[test]
#[ignore = "soak plugins"]
fn the_guide_makes_a_virtual_machine_a_ready_node() {
    with_daemon(debian, |sandbox| drop(guide::run(sandbox, GUIDE)));
}

/// Runs cases of the contract, none of which may fail.
fn assert_passes(guest: Guest, cases: &[&str], expected: usize) {
    with_daemon(guest, |sandbox| {
        let only = cases.join(",");
        let test =
            sandbox.start(&["provider", "test", "libvirt", "--image", IMAGE, "--only", &only, "--yes", "--json"]);
        let result = test.wait_within(Duration::from_mins(45)).success().json();
        let passed = result["cases"].as_array().unwrap().iter().filter(|case| case["result"] == "passed").count();
        assert_eq!(passed, expected, "{result}");
        figure("contract-cases-with-libvirt", passed);
    });
}

#[test]
#[ignore = "soak plugins"]
fn the_contract_holds() {
    let mut cases = muster_provider::contract::names();
    cases.retain(|case| !CASES_WITH_LOGIN.contains(case));
    // The others need injected faults, shared folders, or a probe that stores data.
    assert_passes(small, &cases, 17);
}

#[test]
#[ignore = "soak plugins"]
fn the_contract_holds_for_restarts() {
    assert_passes(debian, &CASES_WITH_LOGIN, 2);
}
