//! Two sites behind NAT with equal inner addresses, and public hosts, in a network of their own.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::network::Network;
use crate::ssh_hosts::TOOLS;
use crate::{Inside, Output, PATIENCE, Running, require_networks, skipped, wait_for};

const SCRIPT: &str = include_str!("nat_sites.sh");

/// Hosts with sshd and the agent's program. All end when this is dropped.
///
/// `hubN` is public, at 203.0.113.1N. `aN` is behind a NAT at 203.0.113.1 that keeps ports, and `bN` behind a symmetric one at
/// 203.0.113.2; both have the address 192.168.1.1N. The owner reaches only sshd of the first two of each site. Idle mappings end
/// after 10 s.
pub struct NatSites {
    folder: TempDir,
    holder: Child,
    network: Network,
}

impl NatSites {
    pub fn new(hosts: &[&str], program: &Path) -> Self {
        if !["usr/sbin/sshd", "usr/bin/wireguard-go"].iter().all(|file| Path::new(TOOLS).join(file).exists()) {
            skipped("sshd or wireguard-go is not unpacked; `cargo xtask setup` does it");
        }
        if !Path::new("/dev/net/tun").exists() {
            skipped("this machine has no /dev/net/tun");
        }
        require_networks();
        let folder = tempfile::Builder::new().prefix("muster-sites-").tempdir().expect("there is a place for files");
        for key in ["key", "host_key"] {
            let mut command = Command::new("ssh-keygen");
            command.args(["-qt", "ed25519", "-N", "", "-f"]).arg(folder.path().join(key));
            Running::start(command).wait().success();
        }
        crate::stripped::install_for_hosts(program, &folder.path().join("installed"));
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", SCRIPT, "sh"]);
        command.arg(folder.path()).arg(TOOLS).args(describe(folder.path(), hosts));
        let log = fs_err::File::create(folder.path().join("log")).expect("a file can be made").into_parts().0;
        let holder = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        let mut holder = holder.expect("`unshare` can be started");
        wait_for("the sites", PATIENCE, || {
            let ended = holder.try_wait().expect("a process of ours can be waited for");
            assert!(ended.is_none(), "{}", fs_err::read_to_string(folder.path().join("log")).unwrap_or_default());
            folder.path().join("ready").exists().then_some(())
        });
        Self { network: Network::of(holder.id()), folder, holder }
    }

    /// Settings for `ssh -F`, with the names of the hosts.
    pub fn config(&self) -> PathBuf {
        self.folder.path().join("ssh_config")
    }

    /// The owner's place: for this thread and what it starts.
    pub fn enter(&self) -> Inside {
        self.network.enter()
    }

    /// Starts a script as root on a host, or on `router-a` or `router-b`. It needs no network.
    pub fn start(&self, host: &str, script: &str) -> Running {
        let pid = fs_err::read_to_string(self.folder.path().join(format!("{host}.pid"))).expect("there is such a host");
        let mut command = Command::new("nsenter");
        command.args([
            "--target",
            pid.trim(),
            "--net",
            "--uts",
            "--mount",
            "--pid",
            "--root",
            "--wd",
            "sh",
            "-ec",
            script,
        ]);
        command.env_clear().env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", "/root");
        Running::start(command)
    }

    pub fn try_run(&self, host: &str, script: &str) -> Output {
        self.start(host, script).wait()
    }

    #[track_caller]
    pub fn run(&self, host: &str, script: &str) -> String {
        self.try_run(host, script).success().stdout
    }

    /// Gives the router of a site the address 203.0.113.`number`. It forgets its mappings.
    pub fn renumber(&self, site: &str, number: u8) {
        self.run(
            &format!("router-{site}"),
            &format!("ip address flush dev wan; ip address add 203.0.113.{number}/24 dev wan"),
        );
        // The router would go on forwarding what the owner sends to the old address.
        self.ip(&["neighbour", "flush", "all"]);
    }

    /// Makes the router of a site drop larger packets of UDP without a message.
    pub fn narrow(&self, site: &str, bytes: u16) {
        self.run(
            &format!("router-{site}"),
            &format!("nft add rule ip router narrow ip protocol udp ip length gt {bytes} drop"),
        );
    }

    /// Plugs in or pulls the cable of a host.
    pub fn set_connected(&self, host: &str, is_connected: bool) {
        self.ip(&["link", "set", &format!("{host}-eth0"), if is_connected { "up" } else { "down" }]);
    }

    fn ip(&self, arguments: &[&str]) {
        let _inside = self.enter();
        let mut command = Command::new("ip");
        command.args(arguments);
        Running::start(command).wait().success();
    }
}

impl Drop for NatSites {
    fn drop(&mut self) {
        // The rest ends with the first process of its namespace.
        self.holder.kill().and_then(|()| self.holder.wait()).expect("a process of ours can be ended");
    }
}

/// Writes the settings of `ssh`, and returns the arguments of the script.
fn describe(folder: &Path, hosts: &[&str]) -> Vec<String> {
    let (mut config, mut arguments) = (String::new(), Vec::new());
    for name in hosts {
        let (site, number) = name.split_at(name.len() - 1);
        let (bridge, address, outside, port) = match site {
            "hub" => ("public", format!("203.0.113.1{number}"), format!("1{number}"), "22".to_owned()),
            _ => {
                (site, format!("192.168.1.1{number}"), (1 + u8::from(site == "b")).to_string(), format!("221{number}"))
            }
        };
        writeln!(config, "Host {name}\n  HostName 203.0.113.{outside}\n  Port {port}")
            .expect("a string takes any text");
        arguments.push(format!("{name},{bridge},{address}"));
    }
    let host_key = fs_err::read_to_string(folder.join("host_key.pub")).expect("it was just made");
    fs_err::write(folder.join("known_hosts"), format!("* {host_key}")).expect("a file can be written");
    let place = folder.display();
    let all = format!("Host *\n  User root\n  IdentityFile {place}/key\n  UserKnownHostsFile {place}/known_hosts\n");
    fs_err::write(folder.join("ssh_config"), config + &all).expect("a file can be written");
    arguments
}
