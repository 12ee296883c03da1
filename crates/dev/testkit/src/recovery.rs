//! The test of backups that every provider must pass.

use std::path::Path;
use std::process::Command;

use muster_sys::process::LiveProcess;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{PATIENCE, Sandbox, wait_for};

/// Creates the cluster in `cluster.yaml`, loses its state, restores a backup under another path, and from there replaces
/// its keys, uses it and removes it. The caller then checks without the program that its provider has nothing left.
pub fn survives_the_loss_of_its_state(sandbox: &Sandbox) {
    let muster = |line: &str| sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(4 * PATIENCE).success();
    let created = muster("up --yes --json").json();
    let disks = format!("clusters/{}/local", created["cluster"].as_str().expect("the cluster has a name"));
    muster("exec * -- mkdir /etc/from-before");
    muster("exec * -- sync");
    // Disks of local machines are not state: they are carried over while their machines are stopped.
    let has_disks = sandbox.state().join(&disks).exists();
    if has_disks {
        muster("stop --yes");
        end_supervisor(&sandbox.state().join(&disks));
        fs_err::remove_dir_all(sandbox.runtime()).expect("its socket can be removed");
    }
    muster("state backup saved");
    let lost = sandbox.state();
    sandbox.use_state_home("other");
    muster("state restore saved");
    if has_disks {
        fs_err::rename(lost.join(&disks), sandbox.state().join(&disks)).expect("the disks can be moved");
    }
    // Disks refer to their images, which are not state either.
    let mut remove = Command::new("find");
    remove.arg(&lost).args("-mindepth 1 -maxdepth 1 ! -name images -exec rm -r {} +".split(' '));
    assert!(remove.status().expect("find runs").success());
    if has_disks {
        if lost.join("images").exists() {
            std::os::unix::fs::symlink(lost.join("images"), sandbox.state().join("images")).expect("the name is free");
        }
        muster("start");
    }
    muster("access rotate --yes");
    muster("plan --detailed-exitcode");
    muster("exec * -- rmdir /etc/from-before");
    muster("down --yes");
    assert_eq!(sandbox.documents().at("clusters").names().expect("the state opens"), [""; 0]);
    assert!(!sandbox.state().join("clusters").exists());
}

/// It would end with the computer.
fn end_supervisor(disks: &Path) {
    let text = fs_err::read(disks.join("shepherd.json")).expect("the supervisor runs");
    let identity: serde_json::Value = serde_json::from_slice(&text).expect("it is JSON");
    let pid: i32 = serde_json::from_value(identity["pid"].clone()).expect("it has an id");
    kill(Pid::from_raw(pid), Signal::SIGTERM).expect("the supervisor runs");
    wait_for("the end of the supervisor", PATIENCE, || LiveProcess::read(pid.cast_unsigned()).err());
}
