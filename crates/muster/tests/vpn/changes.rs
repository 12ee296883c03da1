//! Changes of the section `vpn` and of the state, and what they mean for tunnels and people.

use muster_testkit::assert_says;
use serde_json::Value;

use crate::Lab;

const GROUPS: &str = "groups:\n  one: { hosts: [hub1] }\n  two: { hosts: [hub2] }";

/// The number of people whom a host admits.
fn people(lab: &Lab, host: &str) -> usize {
    let settings: Value = serde_json::from_str(&lab.sites.run(host, "cat /var/lib/muster/vpn/config.json")).unwrap();
    settings["peers"].as_array().unwrap().iter().filter(|peer| peer["role"] == "person").count()
}

#[test]
fn tunnels_follow_the_section_and_removed_people_stay_removed() {
    let lab = Lab::new(&["hub1", "hub2"]);
    let apply = |vpn: &str| {
        lab.describe(&format!("vpn: {{ {vpn} }}\n{GROUPS}"));
        lab.muster("up --yes").success();
        lab.muster("plan --detailed-exitcode").success();
        lab.wait_until_reached("hub2", &lab.address("one-1"));
    };
    apply("hub: one");
    apply("hub: one, port: 7390");
    assert_says(&lab.muster("vpn peer add alice --hub hub1").success().unwrapped(), "Endpoint = 203.0.113.11:7390");
    lab.sites.run("hub2", "echo 203.0.113.11 one.test >>/etc/hosts");
    apply("hub: one, port: 7390, endpoint: one.test");
    assert_says(&lab.muster("vpn peer add bob").success().unwrapped(), "Endpoint = one.test:7390");

    for command in ["vpn peer add carol", "state backup saved", "vpn peer rm alice"] {
        lab.muster(command).success();
    }
    lab.sandbox.use_state_home("other");
    lab.muster("state restore saved").success();
    assert_says(&lab.muster("vpn peer ls").success().unwrapped(), "its hub has removed it");
    lab.muster("vpn peer rm bob").success();
    assert_eq!(people(&lab, "hub1"), 1);
    let listed = lab.muster("vpn peer ls").success().stdout;
    assert!(listed.contains("carol") && !listed.contains("alice"), "{listed}");

    lab.sandbox.use_state_home("state");
    assert_says(&lab.muster("vpn peer add dave").exits(5).unwrapped(), "another owner");
    lab.sandbox.use_state_home("other");

    apply("hub: two");
    assert_eq!(lab.tunnel("one-1")["hub"], "two-1");
    assert_eq!(people(&lab, "hub1"), 0);
    assert_says(&lab.muster("vpn peer ls").success().unwrapped(), "Nobody has a profile");
    lab.muster("down --yes").success();
}
