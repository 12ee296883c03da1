//! Existing hosts beside the machines of the cloud.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use muster_testkit::{Boot, PATIENCE, guide, wait_for};

use crate::User;

impl User {
    /// Boots a host at 10.91.0.NUMBER for each name and number. Returns the settings of `ssh` for them.
    pub(crate) fn add_hosts(&self, hosts: &[(&str, u8)]) -> PathBuf {
        guide::shell(&self.sandbox, "ssh-keygen -qt ed25519 -N '' -f key").wait().success();
        let mut config = Vec::new();
        for (name, number) in hosts {
            self.boot_host(name, *number);
            wait_for(name, PATIENCE, || {
                let console = self.cloud.machines().console(name);
                ["prepared", "listening"].iter().all(|word| console.contains(word)).then_some(())
            });
            config.push(format!("Host {name}\nHostName 10.91.0.{number}\n"));
        }
        config.push(format!(
            "Match host 10.91.0.*\nUser root\nIdentityFile {0}/key\nUserKnownHostsFile {0}/known\nStrictHostKeyChecking accept-new\n",
            self.sandbox.work().display()
        ));
        self.sandbox.write("../home/.ssh/config", &config.concat())
    }

    pub(crate) fn boot_host(&self, id: &str, number: u8) {
        let key = fs_err::read_to_string(self.sandbox.work().join("key.pub")).unwrap();
        let script =
            format!("mkdir -p /root/.ssh; : >/root/.bashrc; echo '{key}' >/root/.ssh/authorized_keys; echo prepared");
        let (private, public) = (Ipv4Addr::new(10, 92, 0, number), Some(Ipv4Addr::new(10, 91, 0, number)));
        self.cloud.machines().boot(&Boot {
            id,
            private,
            public,
            user_data: script.as_bytes(),
            image: Some("ami-agent"),
        });
    }
}
