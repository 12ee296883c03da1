//! The VPN, with the whole program: on sites behind NAT, on sandbox nodes, and in a virtual machine.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod changes;
mod faults;
mod local;
mod scripts;
mod sites;
mod upgrade;

use std::time::Duration;

use muster_testkit::lab::sites::{Sites, tunnel};
use muster_testkit::{Output, Sandbox, program_for_hosts as program};
use serde_json::Value;

type Lab = muster_testkit::Lab<Sites>;

const PATIENCE: Duration = Duration::from_mins(4);
/// Prints what a VPN could leave on a host.
const STATE: &str = "ip -br link | cut -d' ' -f1; ip route show table all | grep -v ' pref '; ip rule; nft list ruleset; \
                     cat /etc/resolv.conf /proc/sys/net/ipv4/conf/*/forwarding; ls -d /var/lib/muster* 2>/dev/null || :; \
                     pgrep -r R,S,D -af '[v]pn-tunnel|[m]achine-agent' || :";

fn muster(sandbox: &Sandbox, line: &str) -> Output {
    sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(PATIENCE)
}

/// The condition of the VPN in `muster status`.
fn condition(sandbox: &Sandbox) -> Value {
    let status = muster(sandbox, "status --json").json();
    status["conditions"].as_array().unwrap().iter().find(|found| found["name"] == "vpn").cloned().unwrap_or_default()
}
