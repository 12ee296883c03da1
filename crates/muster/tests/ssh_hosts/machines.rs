//! Turns the nodes of a cluster `metal` into plain Debian hosts with systemd and sshd.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use muster_testkit::{Inside, Network, Qemu, Sandbox, wait_for};
use serde_json::Value;

use crate::lab::PATIENCE;

/// Without a cache, images are built and packages are downloaded.
const COLD_TIMEOUT: Duration = Duration::from_mins(15);
const REMOVE_AGENT: &str = "systemctl stop muster-agent; find /run/systemd /etc/systemd -name 'muster-*' -delete; \
                            systemctl daemon-reload; rm -rf /var/lib/muster*";

pub(crate) struct Machines {
    /// Settings of `ssh` in which the hosts have the names of the nodes.
    pub(crate) config: PathBuf,
    _inside: Inside,
    _sandbox: Sandbox,
}

impl Machines {
    /// Nodes with these groups. This thread enters their network.
    pub(crate) fn new(groups: &str, qemu: Option<&Qemu>) -> Self {
        let mut sandbox = Sandbox::new(crate::program()).with_images();
        if let Some(qemu) = qemu {
            sandbox = sandbox.with_variable("PATH", qemu.path());
        }
        sandbox.write("cluster.yaml", &format!("cluster: metal\ngroups:\n{groups}"));
        sandbox.start(&["up"]).wait_within(COLD_TIMEOUT).success();
        let key = sandbox.work().join("key");
        assert!(
            Command::new("ssh-keygen").args(["-qt", "ed25519", "-N", "", "-f"]).arg(&key).status().unwrap().success()
        );
        let public = fs_err::read_to_string(key.with_extension("pub")).unwrap();
        let script = format!("mkdir -p /root/.ssh; echo '{public}' >/root/.ssh/authorized_keys; systemctl start ssh");
        sandbox.muster(&["exec", "*", "--", "sh", "-c", &script]).success();
        let mut config = format!(
            "User root\nIdentityFile {0}\nUserKnownHostsFile {0}.hosts\nStrictHostKeyChecking accept-new\n\
             KexAlgorithms curve25519-sha256\nLogLevel ERROR\n",
            key.display()
        );
        let status = sandbox.muster(&["status", "--json"]).json();
        let nodes = status["nodes"].as_array().unwrap();
        for node in nodes {
            writeln!(config, "Host {}\n  HostName {}", node["name"], node["addresses"][0]).unwrap();
        }
        let supervisor = fs_err::read(sandbox.state().join("clusters/metal/local/shepherd.json")).unwrap();
        let supervisor: Value = serde_json::from_slice(&supervisor).unwrap();
        let network = Network::of(u32::try_from(supervisor["pid"].as_u64().unwrap()).unwrap());
        let machines =
            Self { config: sandbox.write("ssh_config", &config), _inside: network.enter(), _sandbox: sandbox };
        for node in nodes {
            machines.run(node["name"].as_str().unwrap(), REMOVE_AGENT);
        }
        machines
    }

    /// Runs a script on a host as soon as it can be reached, and returns its output.
    pub(crate) fn run(&self, host: &str, script: &str) -> String {
        let output = wait_for(host, PATIENCE, || {
            let output = Command::new("ssh").arg("-F").arg(&self.config).args([host, script]).output().unwrap();
            (output.status.code() != Some(255)).then_some(output)
        });
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}
