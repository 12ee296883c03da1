//! A virtual machine as host, with its own kernel and a real boot. It takes minutes, so only the soak runs it.

mod arm64;
mod limits;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use muster_testkit::{Network, Output, Qemu, Running, Sandbox, figure, images, require_networks, wait_for};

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

/// Debian in QEMU, on which `admin` logs in with `ssh` and may use `sudo`.
pub(crate) struct VirtualMachine {
    machine: Running,
    pub(crate) config: PathBuf,
}

impl VirtualMachine {
    /// Returns the folder of an image; `arguments` are those of `muster image build`.
    pub(crate) fn build(sandbox: &Sandbox, arguments: &[&str]) -> PathBuf {
        let build = sandbox.start(&[&["image", "build", "--json"], arguments].concat());
        let built = build.wait_within(LIMIT).success().json();
        let store = if arguments.contains(&"qemu") { "images/qemu/layers" } else { "images/layers" };
        images().join(store).join(built["images"][0]["id"].as_str().unwrap()).join("root")
    }

    /// Must be called in a `Network`. `options` are further ones for QEMU.
    pub(crate) fn boot(qemu: &Qemu, image: &Path, sandbox: &Sandbox, options: &[&str]) -> Self {
        let mut boot = Command::new("sh");
        boot.arg(BOOT).arg(qemu.program()).arg(image.join("disk.qcow2")).args(options).current_dir(sandbox.work());
        let booted = Self { machine: Running::start(boot), config: sandbox.work().join("ssh_config") };
        booted.wait_for("true");
        booted
    }

    /// Runs a script in a log-in of its own.
    pub(crate) fn log_in(&self, script: &str) -> Output {
        assert!(self.machine.is_running(), "{}", self.machine.stderr());
        let mut ssh = Command::new("ssh");
        ssh.arg("-F").arg(&self.config).args(["vm", script]);
        Running::start(ssh).wait_within(LIMIT)
    }

    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        self.log_in(&format!("set -e; {script}")).success().stdout
    }

    pub(crate) fn reboot(&self) {
        let boot = self.run("cat /proc/sys/kernel/random/boot_id; sudo systemd-run -q --on-active=1 systemctl reboot");
        self.wait_for(&format!("! grep -q {} /proc/sys/kernel/random/boot_id", boot.trim()));
    }

    /// Repeats a script until it succeeds.
    pub(crate) fn wait_for(&self, script: &str) -> String {
        wait_for(script, LIMIT, || Some(self.log_in(script)).filter(|output| output.code == 0)).stdout
    }
}

#[test]
#[ignore = "soak hosts"]
fn a_virtual_machine_behind_a_forwarded_port_is_a_node_across_a_reboot() {
    require_networks();
    let qemu = Qemu::unpacked();
    let sandbox = Sandbox::new(crate::program()).with_images().with_variable("PATH", qemu.path());
    let muster = |words: &[&str]| sandbox.start(words).wait_within(LIMIT).success();
    let image = VirtualMachine::build(&sandbox, &["--provider", "qemu"]);

    let network = Network::new();
    let _inside = network.enter();
    let machine = VirtualMachine::boot(&qemu, &image, &sandbox, &[]);
    let (config, run) = (&machine.config, |script: &str| machine.wait_for(script));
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
}
