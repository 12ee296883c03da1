//! Nodes of two sites behind NAT, with equal inner addresses.

use muster_testkit::{assert_says, count, wait_for};
use serde_json::json;

use crate::{Lab, PATIENCE, STATE, condition};

const HOSTS: [&str; 4] = ["hub1", "a1", "a2", "b1"];
const GROUPS: &str = "groups:
  gate: { hosts: [hub1] }
  a: { hosts: [a1, a2] }
  b:
    hosts: [b1]
    files: { /srv/address: '{{ node.address }}' }";

#[test]
#[ignore = "soak long"]
fn sites_behind_nat_work_together_and_nothing_remains() {
    let lab = Lab::new(&HOSTS);
    let before = HOSTS.map(|host| lab.sites.run(host, STATE));
    lab.describe(&format!("vpn: {{ hub: gate, range: 192.168.0.0/22 }}\n{GROUPS}"));
    assert_says(&lab.muster("plan").exits(65).unwrapped(), "overlaps 192.168.1.0/24, which a-1 uses");

    lab.describe(&format!("vpn: {{ hub: gate }}\n{GROUPS}"));
    lab.sites.narrow("b", 1400);
    assert_says(&lab.muster("up").success(), "172.28.240.0/22");
    lab.muster("plan --detailed-exitcode").success();
    assert_eq!(condition(&lab.sandbox)["state"], "healthy");
    let [a1, a2, b1] = ["a-1", "a-2", "b-1"].map(|node| lab.address(node));
    assert_eq!(lab.muster("exec b-1 -- cat /srv/address").success().stdout.trim(), b1);
    wait_for("a direct path", PATIENCE, || (lab.tunnel("a-1")["direct"] == json!(["a-2"])).then_some(()));
    let tunnel = lab.tunnel("b-1");
    assert_eq!((&tunnel["hub"], &tunnel["direct"]), (&json!("gate-1"), &json!([])), "{tunnel}");
    assert!(tunnel["public_address"].as_str().unwrap().starts_with("203.0.113.2:"), "{tunnel}");
    let fingerprint = lab.sites.run("b1", "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub | cut -d' ' -f2");
    assert_says(&lab.muster("vpn status").success().unwrapped(), &format!("{} through gate-1", fingerprint.trim()));
    copy_across_sites(&lab, count(5, 100));

    // The owner's `ssh` knows only the old address.
    lab.sites.renumber("b", 22);
    lab.wait_until_reached("a1", &b1);
    assert_eq!(lab.muster("exec b-1 -- cat /srv/address").success().stdout.trim(), b1);
    lab.sites.renumber("b", 2);
    lab.wait_until_reached("a1", &b1);

    let tunnel = "pgrep -r R,S,D -f '[v]pn-tunnel'";
    let process = lab.sites.run("a1", tunnel);
    lab.sites.run("a1", "pkill -KILL -f '[m]achine-agent'");
    wait_for("the new agent", PATIENCE, || (lab.muster("exec a-1 -- true").code == 0).then_some(()));
    assert_eq!(lab.sites.run("a1", tunnel), process);

    lab.sites.set_connected("hub1", false);
    assert!(lab.reaches("a1", &a2) && !lab.reaches("b1", &a1));
    lab.sites.set_connected("hub1", true);
    lab.muster("down --yes").success();
    assert_eq!(HOSTS.map(|host| lab.sites.run(host, STATE)), before);
}

/// With `muster copy`, and with TCP from one site to the other.
pub(crate) fn copy_across_sites(lab: &Lab, megabytes: u32) {
    let write = format!("head -c {megabytes}000000 /dev/urandom >data; sha256sum <data");
    let hash = muster_testkit::guide::shell(&lab.sandbox, &write).wait().success().stdout;
    // A debug build encrypts slowly.
    lab.sandbox.start(&["copy", "data", "@a,@b:/srv/data"]).wait_within(4 * PATIENCE).success();
    for host in ["a1", "b1"] {
        assert_eq!(lab.sites.run(host, "sha256sum </srv/data"), hash);
    }
    let address = lab.address("b-1");
    lab.sites
        .run("b1", &format!("python3 -m http.server -b {address} -d /srv 8000 >/dev/null 2>&1 & echo $! >/run/http"));
    let fetch = format!("curl -fsS --retry 30 --retry-delay 1 --retry-connrefused {address}:8000/data | sha256sum");
    assert_eq!(lab.sites.start("a1", &fetch).wait_within(2 * PATIENCE).success().stdout, hash);
    lab.sites.run("b1", "kill $(cat /run/http)");
}
