//! Debian 13 with `AppArmor` as the owner's machine, and with `SELinux` as a host.

use std::path::Path;

use muster_dist::{Architecture, Release};
use muster_testkit::{Network, Qemu, Sandbox, guide, require_networks};

use crate::vm::VirtualMachine;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const PACKAGES: &str = "dbus-user-session,uidmap,tzdata,apparmor,selinux-policy-default,policycoreutils";
const SELECT_SELINUX: &str = "sudo sed -i 's/^linux .*/& security=selinux/' /boot/muster/grub.cfg
    sudo setfiles -m -F /etc/selinux/default/contexts/files/file_contexts /; sudo rm -f /.autorelabel";

fn with_machine(test: impl FnOnce(&VirtualMachine, &Sandbox)) {
    require_networks();
    let qemu = Qemu::unpacked();
    let sandbox = Sandbox::new(crate::program()).with_images().with_variable("PATH", qemu.path());
    let image = VirtualMachine::build(&sandbox, &["debian-13", "--provider", "qemu", "--with", PACKAGES]);

    let network = Network::new();
    let _inside = network.enter();
    test(&VirtualMachine::boot(&qemu, &image, &sandbox, &["-m", "2048"]), &sandbox);
}

#[test]
#[ignore = "soak stock-linux"]
fn an_ordinary_user_runs_the_tutorial_from_the_package_under_apparmor() {
    with_machine(|machine, sandbox| {
        let release = Release {
            program: sandbox.program(),
            architecture: Architecture::own().unwrap(),
            own_program: sandbox.program(),
            root: Path::new(ROOT),
            version: env!("CARGO_PKG_VERSION"),
            time: 0,
            compressor: "none",
        };
        release.write_deb(&sandbox.work()).unwrap();
        guide::run_script(sandbox, "scp -F ssh_config muster_*.deb vm:/tmp");
        machine.run("sudo apt-get install --yes /tmp/muster_*.deb");
        let profiles = || machine.run("sudo cat /sys/kernel/security/apparmor/profiles");
        assert!(profiles().contains("muster (unconfined)"), "{}", profiles());

        follow_tutorial(machine);

        machine.run("sudo apt-get purge --yes muster; ! test -L /etc/apparmor.d/muster");
        assert!(!profiles().contains("muster"), "{}", profiles());
    });
}

/// Each block runs in a log-in of its own.
fn follow_tutorial(machine: &VirtualMachine) {
    let page = fs_err::read_to_string(format!("{ROOT}/docs/getting-started/first-cluster.md")).unwrap();
    let mut outputs = Vec::new();
    for block in guide::blocks(&page) {
        match block.info.as_slice() {
            ["yaml", "file=cluster.yaml"] => {
                machine.run(&format!("cat >cluster.yaml <<'END'\n{}END", block.text));
            }
            ["sh"] => outputs.push(machine.log_in(&format!("set -e\n{}", block.text)).success()),
            ["text"] => {
                let output = outputs.last().unwrap();
                assert_eq!(guide::missing(&block.text, output), None, "{output}");
            }
            _ => {}
        }
    }
    crate::lab::assert_says(outputs.last().unwrap(), &["3 removed, nothing is left"]);
}

#[test]
#[ignore = "soak stock-linux"]
fn a_host_that_enforces_selinux_is_configured_edited_and_restored() {
    with_machine(|machine, sandbox| {
        machine.run(SELECT_SELINUX);
        machine.reboot();
        guide::run_script(sandbox, &guide::scripts(&["recipes/site/functions", "ssh_hosts/stock_linux/selinux"]));
    });
}
