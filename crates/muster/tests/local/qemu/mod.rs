//! The provider `qemu` with the real QEMU: with a small guest in every run, and with Debian in `cargo xtask soak vms`.

mod clusters;
mod contract;
mod debian;
mod library_update;
mod refusals;
mod volumes;

use std::time::Duration;

use muster_testkit::{Output, Qemu, Sandbox, require_nodes};

/// Emulated machines are slow, especially next to other tests.
const LONG: Duration = Duration::from_mins(30);

/// A sandbox that finds QEMU, and has the small guest as the image `small`.
struct Setup {
    sandbox: Sandbox,
    qemu: Qemu,
}

impl Setup {
    fn new(sandbox: Sandbox) -> Self {
        require_nodes();
        let qemu = Qemu::unpacked();
        let sandbox = sandbox.with_variable("PATH", qemu.path());
        sandbox.muster(&["image", "import", "small", qemu.disk().to_str().unwrap()]).success();
        Self { sandbox, qemu }
    }

    /// Writes the cluster file. `KERNEL` stands for the setting that boots the small guest with an agent.
    fn groups(&self, groups: &str) {
        let groups = groups.replace("KERNEL", &format!("kernel: {}", self.qemu.kernel("agent=yes")));
        let top = "cluster: vms\nprovider: qemu\nqemu: { accelerator: emulation }";
        self.sandbox.write("cluster.yaml", &format!("{top}\ngroups:\n  {groups}\n"));
    }

    fn muster(&self, command: &str) -> Output {
        self.sandbox.start(&command.split(' ').collect::<Vec<_>>()).wait_within(LONG)
    }

    #[track_caller]
    fn sh(&self, node: &str, script: &str) -> String {
        self.sandbox.start(&["exec", node, "--", "sh", "-ec", script]).wait_within(LONG).success().stdout
    }

    #[track_caller]
    fn refuses(&self, command: &str, words: &str) {
        let output = self.muster(command);
        let said = output.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(output.code != 0 && said.contains(words), "expected `{words}`: {output}");
    }

    /// The ids of the cluster's processes with this in their arguments.
    fn processes(&self, word: &str) -> Vec<i32> {
        let state = self.sandbox.state().display().to_string();
        let of = |entry: fs_err::DirEntry| {
            let command = fs_err::read_to_string(entry.path().join("cmdline")).ok()?;
            entry.file_name().to_str()?.parse().ok().filter(|_| command.contains(&state) && command.contains(word))
        };
        fs_err::read_dir("/proc").unwrap().flatten().filter_map(of).collect()
    }

    #[track_caller]
    fn assert_nothing_is_left(&self) {
        assert_eq!(self.processes(""), [0; 0]);
        assert!(!self.sandbox.state().join("clusters/vms").exists());
        assert_eq!(fs_err::read_dir(self.sandbox.runtime()).into_iter().flatten().count(), 0);
    }
}
