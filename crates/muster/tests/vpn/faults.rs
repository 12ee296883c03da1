//! Faults of hubs, sites and processes, with a service that fails over between sites.

use muster_testkit::{assert_says, figure, wait_for};

use crate::sites::copy_across_sites;
use crate::{Lab, PATIENCE, STATE, condition};

const HOSTS: [&str; 6] = ["hub1", "hub2", "a1", "a2", "b1", "b2"];
const FILE: &str = "vpn: { hub: gate }
groups:
  gate: { hosts: [hub1, hub2] }
  a: { hosts: [a1, a2] }
  b: { hosts: [b1, b2] }
failover: { voters: 'gate-2,a-2,b-2', lease: 8s }
services:
  beat: { command: sleep 86400, nodes: 'a-1,b-1' }";

#[test]
#[ignore = "soak vpn"]
fn work_continues_after_a_new_address_and_without_one_hub() {
    let lab = Lab::new(&HOSTS);
    let before = HOSTS.map(|host| lab.sites.run(host, STATE));
    lab.describe(FILE);
    for site in ["a", "b"] {
        lab.sites.narrow(site, 1400);
    }
    lab.muster("up").success();
    let b2 = lab.address("b-2");
    work(&lab);

    lab.sites.renumber("b", 22);
    figure("new_address_ms", lab.wait_until_reached("a2", &b2).as_millis());
    work(&lab);
    lab.sites.renumber("b", 2);
    lab.wait_until_reached("a2", &b2);

    lab.sites.set_connected("hub1", false);
    figure("hub_failover_ms", lab.wait_until_reached("a2", &b2).as_millis());
    assert_eq!(lab.tunnel("a-2")["hub"], "gate-2");
    assert!(condition(&lab.sandbox)["cause"].as_str().unwrap().ends_with("the hub gate-1 does not answer"));
    work(&lab);

    lab.sites.set_connected("hub1", true);
    wait_for("the first hub", PATIENCE, || (condition(&lab.sandbox)["state"] == "healthy").then_some(()));
    lab.sites.set_connected("hub2", false);
    lab.sites.run("hub1", "pkill -KILL -f '[v]pn-tunnel'");
    figure("hub_restart_ms", lab.wait_until_reached("a2", &b2).as_millis());
    lab.sites.set_connected("hub2", true);
    lab.muster("down --yes").success();
    assert_eq!(HOSTS.map(|host| lab.sites.run(host, STATE)), before);
}

/// A command, a copy, and a failover to the other site.
fn work(lab: &Lab) {
    lab.muster("exec @a,@b -- true").success();
    copy_across_sites(lab, 100);
    let runs = |host: &str| lab.sites.try_run(host, "pgrep -r R,S,D -xf 'sleep 86400'").code == 0;
    let old = wait_for("the service", PATIENCE, || ["a1", "b1"].into_iter().find(|host| runs(host)));
    lab.sites.set_connected(old, false);
    wait_for("the failover", PATIENCE, || runs(if old == "a1" { "b1" } else { "a1" }).then_some(()));
    assert!(!runs(old));
    lab.sites.set_connected(old, true);
    lab.wait_until_reached(old, &lab.address("gate-2"));
}

#[test]
#[ignore = "soak vpn"]
fn an_invited_node_is_upgraded_follows_the_name_of_its_hub_and_is_invited_again() {
    let lab = Lab::new(&["hub1", "a3"]);
    let file = "vpn: { hub: gate, endpoint: gate.test }\ngroups:\n  gate: { hosts: [hub1] }";
    lab.describe(file);
    lab.muster("up").success();
    let join = || {
        let invited = lab.muster("vpn invite field-1 --json").success().json();
        lab.sites.run("a3", invited["command"].as_str().unwrap());
        lab.muster("up --yes").success();
        lab.muster("exec field-1 -- true").success();
    };
    lab.sites.run("a3", "echo 203.0.113.11 gate.test >>/etc/hosts");
    lab.describe(&format!("{file}\n  field: {{ provider: invited, count: 1 }}"));
    join();
    lab.muster("upgrade --yes").success();
    assert_says(&lab.muster("node replace gate-1 --yes").exits(65).unwrapped(), "would cut off field-1");

    let block = "nft add rule ip router narrow ip daddr 203.0.113.11 drop";
    lab.sites
        .run("hub1", "ip address add 198.51.100.1/32 dev eth0; ip route replace 203.0.113.1 dev eth0 src 198.51.100.1");
    lab.sites.run("router-a", &format!("ip route add 198.51.100.1 dev wan; {block}"));
    lab.sites.run("a3", "sed -i 's/203.0.113.11 gate/198.51.100.1 gate/' /etc/hosts");
    figure("new_address_of_hub_ms", lab.wait_until_reached("a3", &lab.address("gate-1")).as_millis());

    // As after a new installation.
    lab.sites.run("a3", "sh /var/lib/muster-host/remove");
    join();
    lab.describe(file);
    lab.muster("up --yes").success();
    wait_for("the removal", PATIENCE, || {
        (lab.sites.try_run("a3", "test -e /var/lib/muster-host").code != 0).then_some(())
    });
}
