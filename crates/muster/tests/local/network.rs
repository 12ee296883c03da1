//! The network of a local cluster: nodes reach each other through the switch, and protocols that need a shared network
//! segment work.

use muster_testkit::{PATIENCE, Sandbox, program, require_nodes, scenarios};

/// Determines the node's own address.
const OWN: &str = "own = socket.inet_aton(socket.gethostbyname(socket.gethostname()))";

scenarios! {
    "network.scenarios.md":
    the_process_behind_a_cluster_keeps_no_secret_of_its_caller,
}

#[test]
fn a_node_knows_the_hardware_address_of_the_switch_alone() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    sandbox.write("cluster.yaml", "cluster: wide\ngroups:\n  web: { count: 12 }\n");
    sandbox.muster(&["up"]).success();
    let sh = |node: &str, script: &str| sandbox.muster(&["exec", node, "--", "sh", "-c", script]).success().stdout;
    // The kernel has one neighbour table for all nodes: it must not grow with the square of their number.
    let all = "for i in $(seq 12); do ping -c1 -W9 web-$i >/dev/null || echo no web-$i; done; tail -n +2 /proc/net/arp";
    for node in ["web-1", "web-12"] {
        let known = sh(node, all);
        assert!(known.starts_with("10.77.0.1 ") && known.lines().count() == 1, "{node}: {known}");
    }
    // No packet was flooded to all nodes. Linux counts those for other hosts since 5.19.
    let counters = sh("*", "ip -s -s -j link show eth0");
    assert!(counters.contains("stats64") && !counters.contains("otherhost"), "{counters}");
    // A node may be the gateway of another one, and may have a service address in addition to its own.
    let address = sh("web-2", "getent hosts web-2 | cut -d' ' -f1");
    sh("web-2", "ip addr add 192.0.2.1/24 dev lo; ip addr add 10.77.200.1/16 dev eth0");
    sh("web-1", &format!("ip route add 192.0.2.0/24 via {}", address.trim()));
    sh("web-1", "ping -c1 -W9 192.0.2.1; ping -c1 -W9 10.77.200.1");
    multicasts_arrive(&sandbox);
    sandbox.muster(&["down", "--yes"]).success();
}

fn multicasts_arrive(sandbox: &Sandbox) {
    let hear = format!(
        "import socket; {OWN}\ns = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind(('', 7000))\n\
         s.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton('239.1.2.3') + own)\n\
         print('there', flush=True); print(s.recv(99).decode())"
    );
    let say = format!(
        "import socket; {OWN}\ns = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\n\
         s.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, own); s.sendto(b'hello', ('239.1.2.3', 7000))"
    );
    let mut hearing = sandbox.start(&["exec", "web-2", "--", "python3", "-c", &hear]);
    hearing.wait_line(PATIENCE, |line| line == "there\n").unwrap();
    sandbox.muster(&["exec", "web-1", "--", "python3", "-c", &say]).success();
    hearing.wait_line(PATIENCE, |line| line == "hello\n").unwrap();
    hearing.wait().success();
}
