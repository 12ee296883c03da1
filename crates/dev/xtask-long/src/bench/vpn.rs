//! Compares the throughput of the VPN with wireguard-go and Nebula, and measures the pause after a site changes its address.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use muster_testkit::{NatSites, PATIENCE, Sandbox, wait_for};
use xtask::out::say;

use super::measure::{median, milliseconds};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// How often each is measured; the result is the median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=99))]
    runs: u8,
}

/// With their last numbers in each VPN.
const HOSTS: [(&str, u8); 4] = [("hub1", 1), ("a1", 2), ("a2", 3), ("b1", 4)];
const GROUPS: &str = "groups: { gate: { hosts: [hub1] }, a: { hosts: [a1, a2] }, b: { hosts: [b1] } }";
/// The first three numbers of the addresses in each VPN.
const NETWORK: &str = "10.9.0";
const RECEIVER: &str = "python3 -c '
import socket
server, buffer = socket.create_server((\"\", 5201)), bytearray(1 << 20)
while True:
    client = server.accept()[0]
    while client.recv_into(buffer): pass
    client.close()' >/dev/null 2>&1 &";
/// Prints Mbit/s.
const SENDER: &str = "python3 -c '
import socket, sys, time
server, block, blocks, begun = socket.create_connection((sys.argv[1], 5201)), bytes(1 << 20), 0, time.monotonic()
while time.monotonic() < begun + 5:
    server.sendall(block); blocks += 1
server.shutdown(socket.SHUT_WR); server.recv(1)
print(round(blocks * 8.388608 / (time.monotonic() - begun)))'";
const METHOD: &str = "Method: one TCP stream for 5 s, with an MTU of 1,280, between namespaces of this machine that share its \
    processors. Both sites are behind NAT, one of them symmetric. wireguard-go and Nebula are Debian's; the hub forwards with \
    the kernel for the first, and is a relay of the second. Nodes of Muster use gotatun, unless the kernel has WireGuard. The pause \
    lasts from the change of the router's address until a ping from the other site is answered.\n\n\
    Aims: at least the throughput of both; a pause of at most 15 s.";

pub(super) fn run(args: &Args, program: &Path) -> Result<String> {
    let sites = NatSites::new(&HOSTS.map(|(host, _)| host), program);
    let (_inside, sandbox) = (sites.enter(), Sandbox::new(program));
    let (vpn, ssh) = (format!("{{ hub: gate, range: {NETWORK}.0/24 }}"), sites.config());
    sandbox.write(
        "cluster.yaml",
        &format!("cluster: bench\nssh: {{ config: {} }}\nvpn: {vpn}\n{GROUPS}\n", ssh.display()),
    );
    for host in ["a2", "b1"] {
        sites.run(host, RECEIVER);
    }
    let mut table = format!(
        "Medians of {} runs.\n\n| | within a site | between sites, through the hub |\n|---|--:|--:|\n",
        args.runs
    );
    sandbox.muster(&["up"]).success();
    table += &row(&sites, "Muster", args.runs)?;
    let pauses = (0..args.runs).map(|run| {
        sites.renumber("b", 20 + run % 2);
        reach(&sites, 4)
    });
    let pause = median(pauses.collect()).context("there are runs")?;
    sites.renumber("b", 2);
    sandbox.muster(&["down", "--yes"]).success();

    start_wireguard_go(&sites)?;
    table += &row(&sites, "wireguard-go", args.runs)?;
    for (host, _) in HOSTS {
        sites.run(host, "ip link delete bench");
    }
    start_nebula(&sites);
    table += &row(&sites, "Nebula", args.runs)?;
    Ok(format!("{table}\nTraffic resumes {} after a site has changed its address.\n\n{METHOD}", milliseconds(pause)))
}

/// Returns how long it takes until `a1` gets an answer.
fn reach(sites: &NatSites, number: u8) -> Duration {
    let (begun, ping) = (Instant::now(), format!("ping -qc1 -W0.2 {NETWORK}.{number}"));
    wait_for("an answer", PATIENCE, || (sites.try_run("a1", &ping).code == 0).then(|| begun.elapsed()))
}

fn row(sites: &NatSites, name: &str, runs: u8) -> Result<String> {
    say(name);
    let mut row = format!("| {name} |");
    for number in [3, 4] {
        reach(sites, number);
        let rates = (0..runs).map(|_| sites.run("a1", &format!("{SENDER} {NETWORK}.{number}")).trim().parse::<u64>());
        write!(row, " {} Mbit/s |", median(rates.collect::<Result<_, _>>()?).context("there are runs")?)?;
    }
    Ok(row + "\n")
}

fn start_wireguard_go(sites: &NatSites) -> Result<()> {
    let keys =
        HOSTS.map(|(host, _)| sites.run(host, "umask 077; wg genkey | tee /run/key | wg pubkey").trim().to_owned());
    for (host, own) in HOSTS {
        let mut script =
            "wireguard-go bench >/dev/null 2>&1; wg set bench private-key /run/key listen-port 51820".to_owned();
        for ((_, other), key) in HOSTS.iter().zip(&keys).filter(|((_, other), _)| *other != own) {
            let path = match (own, other) {
                (1, _) => format!("{NETWORK}.{other}"),
                (_, 1) => format!("{NETWORK}.0/24 endpoint 203.0.113.11:51820 persistent-keepalive 5"),
                (2, 3) | (3, 2) => format!("{NETWORK}.{other} endpoint 192.168.1.1{}:51820", other - 1),
                _ => continue,
            };
            write!(script, " peer {key} allowed-ips {path}")?;
        }
        sites.run(
            host,
            &format!("{script}; ip address add {NETWORK}.{own}/24 dev bench; ip link set bench mtu 1280 up"),
        );
    }
    sites.run("hub1", "echo 1 >/proc/sys/net/ipv4/conf/bench/forwarding");
    Ok(())
}

fn start_nebula(sites: &NatSites) {
    let ca = sites.run("hub1", "cd /run; nebula-cert ca -name bench; cat ca.crt");
    for (host, number) in HOSTS {
        let sign = format!("cd /run; nebula-cert sign -name {host} -ip {NETWORK}.{number}/24; cat {host}.crt");
        let (certificate, key) = (sites.run("hub1", &sign), sites.run("hub1", &format!("cat /run/{host}.key")));
        let (is_hub, hub) = (number == 1, format!("{NETWORK}.1"));
        let (hubs, any) = (
            if is_hub { vec![] } else { vec![&hub] },
            serde_json::json!([{"port": "any", "proto": "any", "host": "any"}]),
        );
        let config = serde_json::json!({
            "pki": {"ca": ca, "cert": certificate, "key": key},
            "static_host_map": {&hub: ["203.0.113.11:4242"]},
            "lighthouse": {"am_lighthouse": is_hub, "hosts": hubs, "interval": 5},
            "relay": {"am_relay": is_hub, "relays": hubs},
            "listen": {"host": "0.0.0.0", "port": 4242, "read_buffer": 4 << 20, "write_buffer": 4 << 20},
            "punchy": {"punch": true},
            "preferred_ranges": ["192.168.1.0/24"],
            "tun": {"dev": "nebula", "mtu": 1280},
            "firewall": {"inbound": any, "outbound": any},
        });
        sites.run(
            host,
            &format!("printf %s '{config}' >/run/nebula.yml; nebula -config /run/nebula.yml >/run/log 2>&1 &"),
        );
    }
}
