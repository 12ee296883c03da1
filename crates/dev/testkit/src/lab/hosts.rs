//! Gives a lab hosts with sshd for the cluster `lab`, and ways to disturb them.

use std::path::Path;
use std::process::Command;

use crate::{Lab, Output, PATIENCE, Running, Sandbox, SshHosts, program_for_hosts, wait_for};

/// Ends all processes of a host, and hides its sshd on another port.
pub const GO_OFFLINE: &str = "echo Port 23 >>/etc/ssh/sshd_config; reboot";

pub struct Hosts {
    pub hosts: SshHosts,
}

impl Lab<Hosts> {
    /// The hosts have the program already, which saves its transfer.
    pub fn new(count: u8) -> Self {
        Self::on(SshHosts::with_program(count, &program_for_hosts()))
    }

    /// The hosts have systemd and real services.
    pub fn used(count: u8) -> Self {
        Self::on(SshHosts::used(count, &program_for_hosts()))
    }

    pub fn on(hosts: SshHosts) -> Self {
        Self::with_program(hosts, &program_for_hosts())
    }

    pub fn with_program(hosts: SshHosts, program: &Path) -> Self {
        let network = hosts.enter();
        Self::with(Sandbox::new(program), Hosts { hosts }).inside(network)
    }

    /// Writes the cluster file with these keys for the group `web`.
    pub fn describe(&self, group: &str) {
        self.describe_with("", "", group);
    }

    /// The same for used hosts: with the password for `sudo`.
    pub fn describe_used(&self, group: &str) {
        let top = format!("secrets: {{ sudo: {{ command: echo {} }} }}", self.hosts.password());
        self.describe_with(&top, "sudo_password: sudo", group);
    }

    /// The same, with further keys at the top and in `ssh`.
    pub fn describe_with(&self, top: &str, ssh: &str, group: &str) {
        let config = self.hosts.config().display().to_string();
        let file =
            format!("cluster: lab\n{top}\nssh: {{ config: {config}, {ssh} }}\ngroups: {{ web: {{ {group} }} }}\n");
        self.sandbox.write("cluster.yaml", &file);
    }

    /// Runs another program in the environment of the sandbox.
    pub fn run(&self, words: &[&str]) -> Output {
        let like = self.sandbox.command::<&str>(&[]);
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(self.sandbox.work()).env_clear();
        command.envs(like.get_envs().filter_map(|(name, value)| Some((name, value?))));
        Running::start(command).wait()
    }

    /// Whether a script succeeds on a host.
    pub fn try_on(&self, host: &str, script: &str) -> bool {
        self.run(&["ssh", "-F", self.hosts.config().to_str().unwrap(), host, script]).code == 0
    }

    pub fn wait_login(&self, host: &str) {
        wait_for(host, PATIENCE, || self.try_on(host, "true").then_some(()));
    }

    pub fn take_offline(&self, host: &str) {
        self.try_on(host, GO_OFFLINE);
        self.wait_login(&format!("ssh://{host}:23"));
    }

    pub fn bring_online(&self, host: &str) {
        self.try_on(&format!("ssh://{host}:23"), "sed -i /^Port/d /etc/ssh/sshd_config; reboot");
        self.wait_login(host);
    }

    /// Puts a script in front of a program of the host.
    pub fn replace_program(&self, host: &str, name: &str, script: &str) {
        let path = format!("/usr/local/bin/{name}");
        self.hosts.run(host, &format!("cat >{path} <<'END'\n#!/bin/sh\n{script}\nEND\nchmod 755 {path}"));
    }

    /// Makes the key of host number `number` differ from the known one. Returns a function that undoes it.
    pub fn change_host_key(&self, number: u8) -> impl FnOnce() {
        let path = self.hosts.config().with_file_name("known_hosts");
        let known = fs_err::read_to_string(&path).unwrap();
        let address = format!("10.91.0.{} ", 10 + number);
        let other = fs_err::read_to_string(self.hosts.key().with_extension("pub")).unwrap();
        fs_err::write(&path, format!("{address}{other}{}", known.replace(&address, "unused "))).unwrap();
        move || fs_err::write(path, known).unwrap()
    }

    /// Writes a recipe with these files, each by its path on the node.
    pub fn recipe(&self, name: &str, keys: &str, files: &[(&str, &str)]) {
        let mut entries = Vec::new();
        for (number, (path, content)) in files.iter().enumerate() {
            self.sandbox.write(&format!("recipes/{name}/file-{number}"), content);
            entries.push(format!("'{path}': {{ source: file-{number} }}"));
        }
        let text = format!("name: {name}\ndescription: A test.\nfiles: {{ {} }}\n{keys}\n", entries.join(", "));
        self.sandbox.write(&format!("recipes/{name}/recipe.yaml"), &text);
    }

    /// Runs `up` with these keys for the group of the host `a1`.
    pub fn up_with(&self, keys: &str) -> Output {
        self.describe_used(&format!("hosts: [a1], {keys}"));
        self.muster("up --yes")
    }

    /// The words that a script prints on `a1`, whatever its exit code.
    pub fn ask(&self, script: &str) -> String {
        self.hosts.run("a1", &format!("set +e; {script}; true")).split_whitespace().collect::<Vec<_>>().join(" ")
    }
}
