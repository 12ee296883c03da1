//! A virtual machine as host, with its own kernel and a real boot. It takes minutes, so only the soak runs it.

use std::process::Command;
use std::time::Duration;

use muster_testkit::{Network, Qemu, Running, Sandbox, figure, images, require_networks, wait_for};

use crate::lab::{TRACES, assert_says};

/// For building the image, and for anything under emulation.
const LIMIT: Duration = Duration::from_mins(20);
const BOOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ssh_hosts/vm.sh");
const GROUPS: &str = "groups:
  web:
    hosts: [vm]
    files: { /etc/motd: '{{ node.name }}' }
    cloud_init: { users: [{ name: student }] }
";

#[test]
#[ignore = "soak hosts"]
fn a_virtual_machine_behind_a_forwarded_port_is_a_node_across_a_reboot() {
    require_networks();
    let qemu = Qemu::unpacked();
    let sandbox = Sandbox::new(crate::program()).with_images().with_variable("PATH", qemu.path());
    let muster = |words: &[&str]| sandbox.start(words).wait_within(LIMIT).success();
    let built = muster(&["image", "build", "--provider", "qemu", "--json"]).json();
    let layer = images().join("images/qemu/layers").join(built["images"][0]["id"].as_str().unwrap());

    let network = Network::new();
    let _inside = network.enter();
    let mut boot = Command::new("sh");
    boot.arg(BOOT).arg(qemu.program()).arg(layer.join("root/disk.qcow2")).current_dir(sandbox.work());
    let machine = Running::start(boot);
    let config = sandbox.work().join("ssh_config");
    let run = |script: &str| {
        wait_for(script, LIMIT, || {
            assert!(machine.is_running(), "{}", machine.stderr());
            let output = Command::new("ssh").arg("-F").arg(&config).args(["vm", script]).output().unwrap();
            (output.status.code() != Some(255)).then(|| String::from_utf8(output.stdout).unwrap())
        })
    };
    let state = format!("hostname; cat /etc/motd; {TRACES}");
    let before = run(&state);

    sandbox.write("cluster.yaml", &format!("cluster: lab\nssh: {{ config: {} }}\n{GROUPS}", config.display()));
    figure("virtual_machine_up_s", muster(&["up"]).elapsed.as_secs());
    let boot_id = run("cat /proc/sys/kernel/random/boot_id");
    figure("virtual_machine_reboot_s", muster(&["node", "reboot", "web-1"]).elapsed.as_secs());
    assert_ne!(run("cat /proc/sys/kernel/random/boot_id"), boot_id);
    let seen = muster(&["exec", "web-1", "--", "sh", "-c", "systemctl is-enabled muster-agent; cat /etc/motd"]);
    assert_eq!(seen.stdout, "enabled\nweb-1");

    assert_says(&muster(&["down", "--yes"]), &["remaining on vm: users student"]);
    assert_eq!(run(&state), before);
    machine.kill();
}
