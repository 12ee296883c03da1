//! The VPN, with the whole program: on sites behind NAT, on sandbox nodes, and in a virtual machine.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod changes;
mod faults;
mod local;
mod scripts;
mod sites;
mod upgrade;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use muster_testkit::{Inside, NatSites, Output, Sandbox, program, wait_for};
use serde_json::Value;

const PATIENCE: Duration = Duration::from_mins(4);
/// Prints what a VPN could leave on a host.
const STATE: &str = "ip -br link | cut -d' ' -f1; ip route show table all | grep -v ' pref '; ip rule; nft list ruleset; \
                     cat /etc/resolv.conf /proc/sys/net/ipv4/conf/*/forwarding; ls -d /var/lib/muster* 2>/dev/null || :; \
                     pgrep -r R,S,D -af '[v]pn-tunnel|[m]achine-agent' || :";

fn program() -> PathBuf {
    muster_testkit::stripped(program!(), env!("CARGO_TARGET_TMPDIR"))
}

/// Sites with a sandbox for the cluster `lab`.
struct Lab {
    sandbox: Sandbox,
    _inside: Inside,
    sites: NatSites,
}

impl Lab {
    fn new(hosts: &[&str]) -> Self {
        let sites = NatSites::new(hosts, &program());
        Self { _inside: sites.enter(), sandbox: Sandbox::new(program()), sites }
    }

    fn describe(&self, rest: &str) {
        let config = self.sites.config();
        self.sandbox.write("cluster.yaml", &format!("cluster: lab\nssh: {{ config: {} }}\n{rest}\n", config.display()));
    }

    fn muster(&self, line: &str) -> Output {
        muster(&self.sandbox, line)
    }

    fn tunnel(&self, node: &str) -> Value {
        tunnel(&self.sandbox, node)
    }

    fn address(&self, node: &str) -> String {
        self.tunnel(node)["address"].as_str().unwrap().to_owned()
    }

    /// Whether a packet of the full size gets an answer.
    fn reaches(&self, host: &str, address: &str) -> bool {
        self.sites.try_run(host, &format!("ping -qc1 -W1 -Mdo -s1252 {address}")).code == 0
    }

    /// Returns how long it has taken.
    fn wait_until_reached(&self, host: &str, address: &str) -> Duration {
        let begun = Instant::now();
        wait_for(&format!("{host} to reach {address}"), PATIENCE, || {
            self.reaches(host, address).then(|| begun.elapsed())
        })
    }
}

fn muster(sandbox: &Sandbox, line: &str) -> Output {
    sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(PATIENCE)
}

fn tunnel(sandbox: &Sandbox, node: &str) -> Value {
    let status = muster(sandbox, "vpn status --json").success().json();
    status["nodes"].as_array().unwrap().iter().find(|found| found["name"] == node).unwrap().clone()
}

/// The condition of the VPN in `muster status`.
fn condition(sandbox: &Sandbox) -> Value {
    let status = muster(sandbox, "status --json").json();
    status["conditions"].as_array().unwrap().iter().find(|found| found["name"] == "vpn").cloned().unwrap_or_default()
}

#[track_caller]
fn assert_says(output: &Output, text: &str) {
    let said = format!("{} {}", output.stdout, output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(said.contains(text), "`{text}` is missing: {output}");
}
