//! A VPN that is added to running nodes and removed again, and mistakes in its section.

use std::path::Path;

use muster_testkit::{Qemu, Sandbox, assert_says, program, require_nodes, scenarios, wait_for};
use serde_json::{Value, json};

use crate::{PATIENCE, condition, muster, tunnel};

const GROUPS: &str = "cluster: lab
groups:
  gate: {}
  web: { count: 2..3, needs: [gate], files: { /srv/address: '{{ node.address }}' } }
";

scenarios! {
    "local.scenarios.md":
    mistakes_in_the_section_are_named,
}

#[test]
#[ignore = "soak long"]
fn running_nodes_move_into_a_vpn_and_out_of_it() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    let sh = |node, script| sandbox.muster(&["exec", node, "--", "sh", "-ec", script]).success().stdout;
    let apply = |vpn: &str| {
        sandbox.write("cluster.yaml", &format!("{GROUPS}{vpn}\n"));
        muster(&sandbox, "up --yes").success();
        muster(&sandbox, "plan --detailed-exitcode").success();
        sh("web-1", "cat /srv/address")
    };
    let own = apply("");
    sh("web-2", "ip link add muster0 type bridge");
    sandbox.write("cluster.yaml", &format!("{GROUPS}vpn: {{ hub: gate }}"));
    assert_says(&muster(&sandbox, "plan").success().unwrapped(), "it gets an address in the VPN");
    assert_says(&muster(&sandbox, "up --yes").exits(1).unwrapped(), "muster0 exists, and Muster has not created it");
    assert_says(&muster(&sandbox, "gossip members").success().unwrapped(), &format!("{own}:7376"));
    sh("web-2", "ip -d link show muster0 | grep -q bridge; ip link delete muster0");

    // Each change raises the incarnation of the member, which the one with the new address has to exceed.
    for number in 0..30 {
        muster(&sandbox, &format!("gossip tags web-2 --set number={number}")).success();
    }
    assert_eq!(apply("vpn: { hub: gate }"), "172.28.240.2");
    wait_for("the new address in gossip", PATIENCE, || {
        muster(&sandbox, "gossip members").success().stdout.contains("172.28.240.3:7376").then_some(())
    });
    muster(&sandbox, "scale web=3").success();
    wait_for("direct paths", PATIENCE, || {
        (tunnel(&sandbox, "web-1")["direct"] == json!(["web-2", "web-3"])).then_some(())
    });
    for command in ["state backup state.tar", "vpn peer add alice", "stop --yes", "start"] {
        muster(&sandbox, command).success();
    }
    assert_eq!(condition(&sandbox)["state"], "healthy");
    assert_eq!(apply("vpn: { hub: gate, range: 10.9.0.0/24 }"), "10.9.0.2");

    assert_eq!(apply(""), own);
    assert_eq!(condition(&sandbox), Value::Null);
    sh("*", "! ip link show muster0 && test ! -e /var/lib/muster/vpn");
}

#[test]
#[ignore = "soak vpn"]
fn a_virtual_machine_uses_the_wireguard_of_its_kernel() {
    require_nodes();
    let qemu = Qemu::unpacked();
    let sandbox = Sandbox::new(crate::program()).with_variable("PATH", qemu.path());
    let sh = |node, script: &str| {
        sandbox.start(&["exec", node, "--", "sh", "-ec", script]).wait_within(PATIENCE).success().stdout
    };
    sandbox.muster(&["image", "import", "small", qemu.disk().to_str().unwrap()]).success();
    let machine = format!("image: small, size: {{ memory: 512M }}, qemu: {{ kernel: {} }}", qemu.kernel("agent=yes"));
    let groups = format!("groups:\n  gate: {{}}\n  box: {{}}\n  vm: {{ provider: qemu, {machine} }}");
    let apply = |vpn: &str| {
        sandbox.write("cluster.yaml", &format!("cluster: lab\nqemu: {{ accelerator: emulation }}\n{groups}\n{vpn}\n"));
        muster(&sandbox, "up --yes").success();
    };
    apply("");
    for module in qemu.modules("wireguard") {
        sandbox.muster(&["copy".as_ref(), module.as_path(), Path::new("vm-1:/tmp/module.ko")]).success();
        sh("vm-1", "insmod /tmp/module.ko");
    }
    apply("vpn: { hub: gate }");
    wait_for("a direct path", PATIENCE, || (tunnel(&sandbox, "vm-1")["direct"] == json!(["box-1"])).then_some(()));
    assert_eq!(tunnel(&sandbox, "vm-1")["driver"], "kernel");
    sh("vm-1", "ping -c1 -s1252 172.28.240.1; ping -c1 -s1252 172.28.240.2");

    // The interface outlasts its process, and the next one takes it over.
    let index = "cat /sys/class/net/muster0/ifindex 2>/dev/null || :";
    let first = sh("vm-1", index);
    // It returns with an earlier clock, and as after a change of its NAT, the hub's own handshakes do not arrive.
    sh(
        "gate-1",
        "nft 'table ip test { chain out { type filter hook output priority 0; udp sport 7380 udp length 156 drop; }; }'",
    );
    sh("vm-1", "date -s @$(($(date +%s) - 600))");
    sh("vm-1", "kill -KILL $(ps | awk '/[v]pn-tunnel/ { print $1 }')");
    wait_for("a new interface", PATIENCE, || {
        (![first.as_str(), ""].contains(&sh("vm-1", index).as_str())).then_some(())
    });
    wait_for("the hub", PATIENCE, || (tunnel(&sandbox, "vm-1")["hub"] == "gate-1").then_some(()));
    apply("");
    assert_eq!(sh("vm-1", index), "");
}
