//! Hosts with a sandbox for the cluster `lab`, and ways to disturb them.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use muster_testkit::{Inside, Output, Running, Sandbox, SshHosts, wait_for};

pub(crate) const PATIENCE: Duration = Duration::from_mins(4);
/// Prints everything of Muster's on a host.
/// `/run/muster-disk` belongs to the sandbox nodes that some tests use as hosts.
pub(crate) const TRACES: &str = "ls -d /var/lib/muster* /usr/local/lib/muster /run/muster-* /etc/systemd/system/muster* \
                                 2>/dev/null | grep -vx /run/muster-disk; pgrep -r R,S,D -a muster; true";
/// Ends all processes of a host, and hides its sshd on another port.
pub(crate) const GO_OFFLINE: &str = "echo Port 23 >>/etc/ssh/sshd_config; reboot";

pub(crate) struct Lab {
    pub(crate) sandbox: Sandbox,
    _inside: Inside,
    pub(crate) hosts: SshHosts,
}

impl Lab {
    /// The hosts have the program already, which saves its transfer.
    pub(crate) fn new(count: u8) -> Self {
        Self::on(SshHosts::with_program(count, &crate::program()))
    }

    /// The hosts have systemd and real services.
    pub(crate) fn used(count: u8) -> Self {
        Self::on(SshHosts::used(count, &crate::program()))
    }

    pub(crate) fn on(hosts: SshHosts) -> Self {
        Self::with_program(hosts, &crate::program())
    }

    pub(crate) fn with_program(hosts: SshHosts, program: &Path) -> Self {
        Self { _inside: hosts.enter(), sandbox: Sandbox::new(program), hosts }
    }

    /// Writes the cluster file with these keys for the group `web`.
    pub(crate) fn describe(&self, group: &str) {
        self.describe_with("", "", group);
    }

    /// The same for used hosts: with the password for `sudo`.
    pub(crate) fn describe_used(&self, group: &str) {
        let top = format!("secrets: {{ sudo: {{ command: echo {} }} }}", self.hosts.password());
        self.describe_with(&top, "sudo_password: sudo", group);
    }

    /// The same, with further keys at the top and in `ssh`.
    pub(crate) fn describe_with(&self, top: &str, ssh: &str, group: &str) {
        let config = self.hosts.config().display().to_string();
        let file =
            format!("cluster: lab\n{top}\nssh: {{ config: {config}, {ssh} }}\ngroups: {{ web: {{ {group} }} }}\n");
        self.sandbox.write("cluster.yaml", &file);
    }

    pub(crate) fn muster(&self, line: &str) -> Output {
        self.sandbox.muster(&line.split(' ').collect::<Vec<_>>())
    }

    /// Runs another program in the environment of the sandbox.
    pub(crate) fn run(&self, words: &[&str]) -> Output {
        let like = self.sandbox.command::<&str>(&[]);
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(self.sandbox.work()).env_clear();
        command.envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))));
        Running::start(command).wait()
    }

    /// Whether a script succeeds on a host.
    pub(crate) fn try_on(&self, host: &str, script: &str) -> bool {
        self.run(&["ssh", "-F", self.hosts.config().to_str().unwrap(), host, script]).code == 0
    }

    pub(crate) fn wait_login(&self, host: &str) {
        wait_for(host, PATIENCE, || self.try_on(host, "true").then_some(()));
    }

    pub(crate) fn take_offline(&self, host: &str) {
        self.try_on(host, GO_OFFLINE);
        self.wait_login(&format!("ssh://{host}:23"));
    }

    pub(crate) fn bring_online(&self, host: &str) {
        self.try_on(&format!("ssh://{host}:23"), "sed -i /^Port/d /etc/ssh/sshd_config; reboot");
        self.wait_login(host);
    }

    /// Puts a script in front of a program of the host.
    pub(crate) fn replace_program(&self, host: &str, name: &str, script: &str) {
        let path = format!("/usr/local/bin/{name}");
        self.hosts.run(host, &format!("cat >{path} <<'END'\n#!/bin/sh\n{script}\nEND\nchmod 755 {path}"));
    }

    /// Makes the key of host number `number` differ from the known one. Returns a function that undoes it.
    pub(crate) fn change_host_key(&self, number: u8) -> impl FnOnce() {
        let path = self.hosts.config().with_file_name("known_hosts");
        let known = fs_err::read_to_string(&path).unwrap();
        let address = format!("10.91.0.{} ", 10 + number);
        let other = fs_err::read_to_string(self.hosts.key().with_extension("pub")).unwrap();
        fs_err::write(&path, format!("{address}{other}{}", known.replace(&address, "unused "))).unwrap();
        move || fs_err::write(path, known).unwrap()
    }
}

#[track_caller]
pub(crate) fn assert_says(output: &Output, texts: &[&str]) {
    for text in texts {
        assert!(output.stdout.contains(text) || output.stderr.contains(text), "`{text}` is missing: {output}");
    }
}
