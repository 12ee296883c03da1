//! Used hosts, and people who have an account on each, a laptop and a key of their own.

use std::path::PathBuf;
use std::process::Command;

use muster_testkit::{Inside, Output, Running, Sandbox, SshHosts, guide, wait_for};

use crate::lab::PATIENCE;

pub(super) const CONTROLLER_KEYS: &str = "cat /home/*/.ssh/authorized_keys | grep -c muster-controller@; true";
pub(super) const CONTROLLER_TRACES: &str = "find /usr/local/lib/muster-controller /usr/local/bin/muster /run/muster-controller \
                                            /etc/systemd/system/muster-controller* /root/.local/state/muster 2>/dev/null; true";

pub(super) struct Site {
    _inside: Inside,
    pub(super) hosts: SshHosts,
    count: u8,
}

pub(super) struct Person {
    pub(super) name: &'static str,
    pub(super) laptop: Sandbox,
}

impl Site {
    pub(super) fn new(count: u8) -> Self {
        Self::on(SshHosts::used(count, &crate::program()), count)
    }

    pub(super) fn on(hosts: SshHosts, count: u8) -> Self {
        Self { _inside: hosts.enter(), hosts, count }
    }

    /// The accounts have `sudo`, each with another password.
    pub(super) fn person(&self, name: &'static str) -> Person {
        let person = self.without_account(name);
        for number in 1..=self.count {
            self.admit(&person, &format!("a{number}"), "sudo");
        }
        person
    }

    pub(super) fn without_account(&self, name: &'static str) -> Person {
        let laptop = Sandbox::new(crate::program());
        let (key, config) = (laptop.root().join("key"), laptop.root().join("ssh_config"));
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-qt", "ed25519", "-N", "", "-C", &format!("{name}@laptop"), "-f"]).arg(&key);
        assert!(keygen.status().unwrap().success());
        let settings =
            fs_err::read_to_string(self.hosts.config()).unwrap().replace("User asked", &format!("User {name}"));
        fs_err::write(&config, settings.replace(self.hosts.key().to_str().unwrap(), key.to_str().unwrap())).unwrap();

        let laptop = laptop.with_variable("MUSTER_SSH_CONFIG", config.display().to_string());
        Person { name, laptop: laptop.with_variable("MUSTER_AUTHOR", name.to_owned()) }
    }

    pub(super) fn admit(&self, person: &Person, host: &str, group: &str) {
        let name = person.name;
        self.hosts.run(
            host,
            &format!("useradd -m -s /bin/bash -G {group} {name}; echo {name}:{} | chpasswd", person.password()),
        );
        self.authorize(person, host, name);
    }

    pub(super) fn authorize(&self, person: &Person, host: &str, account: &str) {
        let key = person.public_key();
        self.hosts.run(
            host,
            &format!("cd ~{account}; mkdir -p .ssh; echo '{key}' >>.ssh/authorized_keys; chown -R {account}: .ssh"),
        );
    }
}

impl Person {
    pub(super) fn password(&self) -> String {
        format!("password-of-{}", self.name)
    }

    pub(super) fn public_key(&self) -> String {
        fs_err::read_to_string(self.laptop.root().join("key.pub")).unwrap().trim().to_owned()
    }

    pub(super) fn ssh_config(&self) -> PathBuf {
        self.laptop.root().join("ssh_config")
    }

    /// Writes the cluster file with these keys for the group `node`.
    pub(super) fn describe(&self, group: &str) {
        self.laptop.write("cluster.yaml", &format!("cluster: lab\ngroups: {{ node: {{ {group} }} }}\n"));
    }

    /// Runs commands in a terminal, answers yes, and gives the person's password.
    pub(super) fn types(&self, commands: &str) -> Output {
        self.laptop.write("../terminal.py", include_str!("../../terminal.py"));
        self.laptop.write("../commands", commands);
        let line = format!("python3 ../terminal.py {} /bin/bash -eu ../commands", self.password());
        self.starts(&line).wait_within(4 * PATIENCE)
    }

    /// Runs commands without a terminal.
    pub(super) fn runs(&self, commands: &str) -> Output {
        self.starts(commands).wait_within(2 * PATIENCE)
    }

    pub(super) fn starts(&self, commands: &str) -> Running {
        guide::shell(&self.laptop, commands)
    }

    pub(super) fn ssh(&self, host: &str, script: &str) -> Output {
        self.runs(&format!(
            "ssh -F {} -o BatchMode=yes {host} {}",
            self.ssh_config().display(),
            muster_types::shell::quote(script)
        ))
    }
}

impl Drop for Person {
    /// The clusters end with their hosts.
    fn drop(&mut self) {
        fs_err::remove_dir_all(self.laptop.root().join("home/.config")).ok();
        fs_err::remove_dir_all(self.laptop.state()).ok();
        let is_tunnel = |entry: fs_err::DirEntry| entry.file_name().to_string_lossy().starts_with("tunnel-");
        wait_for("the end of the shared log-in", PATIENCE, || {
            (!fs_err::read_dir(self.laptop.runtime()).into_iter().flatten().flatten().any(is_tunnel)).then_some(())
        });
    }
}
