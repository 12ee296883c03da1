//! Files and images with which virtual machines cannot work.

use std::process::Command;

use muster_testkit::{Running, Sandbox, program};

use super::Setup;

#[test]
fn impossible_machines_are_refused_before_anything_is_created() {
    let setup = Setup::new(Sandbox::new(program!()));
    for (groups, words) in [
        ("vm: { image: host }", "has no image `host`"),
        ("vm: { size: { memory: 900T } }", "the virtual machines need 900T"),
        ("vm: { size: 16M }", "at least 128M"),
        ("vm: { qemu: { disks: [1G] } }", "`disks: [8G, 1G]`"),
        ("vm: { qemu: { uplink: true } }", "a setting of the whole cluster"),
        ("vm: { qemu: { kernel: { file: /no/kernel } } }", "/no/kernel"),
        ("vm: { mounts: { /srv: /usr } }", "are virtual machines"),
        ("vm: {}\n  box: { provider: local }\nlocal: { subnet: 10.9.0.0/24 }", "the same `subnet`"),
    ] {
        setup.groups(groups);
        setup.refuses("up", words);
        assert_eq!(setup.processes(""), [0; 0]);
    }
}

#[test]
fn a_disk_that_does_not_boot_fails_with_the_reason() {
    let setup = Setup::new(Sandbox::new(program!()));
    setup.groups("vm: { image: small, size: 128M }");
    setup.refuses("up", "has no boot loader");
    assert_eq!(setup.processes("qemu-system"), [0; 0]);
}

#[test]
fn only_complete_disks_are_imported() {
    let setup = Setup::new(Sandbox::new(program!()));
    let script = "for format in raw vdi vmdk; do qemu-img convert -O $format \"$0\" disk.$format; done; echo text >text; \
                  qemu-img create -f qcow2 -F raw -b disk.raw overlay; head -c 600000 \"$0\" >truncated";
    let mut make = Command::new("sh");
    make.args(["-ec", script]).arg(setup.qemu.disk()).current_dir(setup.sandbox.work());
    Running::start(make).wait().success();
    for format in ["raw", "vdi", "vmdk"] {
        setup.muster(&format!("image import {format} disk.{format}")).success();
    }
    setup.refuses("image import bad overlay", "depends on another file, disk.raw");
    setup.refuses("image import bad truncated", "damaged, or incomplete");
    setup.refuses("image import bad text --provider qemu", "is not a disk");
    let listed = setup.muster("image ls --provider qemu --json").success().json();
    assert_eq!(listed["images"].as_array().unwrap().len(), 4, "{listed}");
}
