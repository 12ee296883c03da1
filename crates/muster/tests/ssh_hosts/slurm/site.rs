//! The README's cluster on the hosts n-1, n-2 and n-3.

use std::path::Path;
use std::time::Duration;

use muster_testkit::{Output, Qemu, Sandbox, require_nodes, wait_for};

use crate::lab::PATIENCE;
use crate::machines::Machines;

/// The hosts have no access to a mirror.
const PACKAGES: &str = "munge, slurm-client, iproute2, slurmctld, slurmdbd, slurmd, mariadb-server, nfs-common";
const RUN_TIMEOUT: Duration = Duration::from_mins(15);

pub(super) struct Site {
    pub(super) sandbox: Sandbox,
    pub(super) hosts: Machines,
}

impl Site {
    pub(super) fn on_sandbox_nodes() -> Self {
        Self::new("count: 3", "sshfs, bindfs", None)
    }

    /// The same with another program, which the test may replace.
    pub(super) fn with_program(program: &Path) -> Self {
        Self { sandbox: Sandbox::new(program), ..Self::on_sandbox_nodes() }
    }

    /// `keys` and `packages` are added to the group of the hosts.
    pub(super) fn new(keys: &str, packages: &str, qemu: Option<&Qemu>) -> Self {
        require_nodes();
        let group =
            format!("  n: {{ image: debian-12, {keys}, cloud_init: {{ packages: [{PACKAGES}, {packages}] }} }}");
        let hosts = Machines::new(&group, qemu);
        Self { sandbox: Sandbox::new(crate::program()), hosts }
    }

    /// The README's file with n-1 as its head, and n-2 as its compute node. The nodes are named after their groups.
    pub(super) fn file() -> String {
        let readme = include_str!("../../../../../README.md");
        let file = muster_testkit::guide::blocks(readme)[0].text.replace("node_names: hosts\n", "");
        file.replace("[n1]", "[n-1]").replace(r#"["n[2-3]"]"#, "[n-2]")
    }

    pub(super) fn write(&self, file: &str) {
        self.sandbox.write("cluster.yaml", &format!("{file}\nssh: {{ config: {} }}\n", self.hosts.config.display()));
    }

    pub(super) fn muster(&self, line: &str) -> Output {
        self.sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(RUN_TIMEOUT)
    }

    /// A first run asks, since it closes ports of the hosts.
    pub(super) fn up(&self, file: &str) -> Output {
        self.write(file);
        self.muster("up --yes")
    }

    /// Ends with 64 if the plan has a question.
    pub(super) fn up_unasked(&self, file: &str) -> Output {
        self.write(file);
        self.muster("up")
    }

    /// Runs a script in the student's home on the head.
    pub(super) fn student(&self, script: &str) -> String {
        self.hosts.run("n-1", &format!("su - student -c {}", muster_types::shell::quote(script)))
    }

    /// Waits until a script prints this on the head.
    pub(super) fn until(&self, script: &str, expected: &str) {
        wait_for(&format!("`{expected}` from `{script}`"), PATIENCE, || {
            (self.hosts.run("n-1", &format!("{script} | xargs")).trim() == expected).then_some(())
        });
    }
}
