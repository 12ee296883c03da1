//! Hosts with several addresses, with IPv6, and with addresses that change.

use muster_testkit::wait_for;

use crate::lab::{Lab, PATIENCE, assert_says};

const PEERS: &str =
    r#"files: { /etc/peers: "{{ node.name }}:{% for peer in nodes %} {{ peer.url_host }}{% endfor %}" }"#;

/// Two hosts that also have 10.93.0.N, which the owner does not reach, and `fd00::N`.
fn lab() -> Lab {
    let lab = Lab::new(2);
    lab.run(&["ip", "addr", "add", "fd00::99/64", "dev", "street", "nodad"]).success();
    for number in 1..=2 {
        let script = format!("ip addr add 10.93.0.{number}/24 dev eth0; ip addr add fd00::{number}/64 dev eth0 nodad");
        lab.hosts.run(&format!("a{number}"), &script);
    }
    let config = fs_err::read_to_string(lab.hosts.config()).unwrap();
    fs_err::write(lab.hosts.config(), config + "  HostKeyAlias 10.91.0.11\nHost dual\n  HostName fd00::1\n").unwrap();
    lab
}

fn wait_members(lab: &Lab, address: &str) {
    let is_seen = |line: &&str| line.contains(address) && line.contains("alive");
    wait_for(address, PATIENCE, || {
        (lab.muster("gossip members").stdout.lines().filter(is_seen).count() == 2).then_some(())
    });
}

#[test]
#[ignore = "soak long"]
fn the_file_chooses_the_network_of_the_cluster_and_names_others() {
    let lab = lab();
    let describe = |network: &str, storage: &str| {
        let file = "{ /etc/storage: '{{ node.networks.storage.address }} {{ node.networks.storage.subnet }} ',";
        let group = format!("hosts: [a1, a2], {}", PEERS.replacen('{', file, 1));
        lab.describe_with(&format!("networks: {{ storage: '{storage}' }}"), &format!("network: {network}"), &group);
    };
    describe("ib0", "eth0");
    assert_says(&lab.muster("up").exits(1), &["a1: no address in ib0; it has 10.91.0.11/24 on eth0"]);
    describe("[ib0, 10.93.0.0/24]", "fd00::/8");
    lab.muster("up").success();
    assert_eq!(lab.hosts.run("a2", "cat /etc/storage /etc/peers"), "fd00::2 fd00::/64 web-2: 10.93.0.1 10.93.0.2");
    wait_members(&lab, "10.93.0.");
    lab.muster("status").success();
    lab.muster("plan --detailed-exitcode").success();
    describe("eth0", "ib0");
    assert_says(&lab.muster("plan"), &["is not in the network `storage`: no address in ib0"]);
    describe("eth0", "eth0");
    assert_says(&lab.muster("plan").success(), &["a1 has a new address, 10.91.0.11 instead of 10.93.0.1"]);
    assert_says(&lab.muster("up").exits(64), &["interrupts work"]);
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a1", "cat /etc/peers"), "web-1: 10.91.0.11 10.91.0.12");
    wait_members(&lab, "10.91.0.");
}

#[test]
fn hosts_with_ipv6_join_and_a_mix_of_families_is_explained() {
    let lab = lab();
    lab.describe("hosts: [dual]");
    assert_says(&lab.muster("up --json").success(), &["10.91.0.11"]);
    lab.describe("hosts: [dual, 'fd00::2']");
    assert_says(&lab.muster("up").exits(3), &["cannot reach web-1", "mix IPv4 and IPv6", "`network` in `ssh`"]);
    lab.describe_with(
        "",
        "network: 'fd00::/64'",
        &format!("hosts: [dual, 'fd00::2'], health: {{ ports: [22] }}, {PEERS}"),
    );
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a2", "cat /etc/peers"), "web-2: [fd00::1] [fd00::2]");
    wait_members(&lab, "fd00::");
}

#[test]
fn a_missing_route_between_nodes_is_named() {
    let lab = lab();
    lab.hosts.run("a2", "ip addr del 10.93.0.2/24 dev eth0; ip addr add 10.94.0.2/24 dev eth0");
    lab.describe_with("", "network: 10.92.0.0/14", "hosts: [a1, a2]");
    let mut up = lab.sandbox.start(&["up", "--jsonl"]);
    up.wait_line(PATIENCE, |line| line.contains("cannot reach web-") && line.contains("a route may be missing"))
        .unwrap();
    up.kill();
}

#[test]
fn a_host_keeps_its_node_under_another_name_or_address() {
    let lab = lab();
    let describe = |hosts: &str| lab.describe(&format!("hosts: [{hosts}], {PEERS}"));
    let claims = || lab.muster("exec web-1 -- cat /etc/hostname /var/lib/muster-host/claim.json").success().stdout;
    describe("a1, a2");
    lab.muster("up").success();
    let before = claims();
    describe("'a1:23', a2");
    assert_says(&lab.muster("up --yes").exits(1), &["cannot tell whether the host of web-1 is still listed"]);
    describe("10.91.0.12, 10.91.0.11");
    assert_says(&lab.muster("plan").success(), &["the host of web-1, until now listed as a1"]);
    lab.muster("up").success();
    lab.muster("plan --detailed-exitcode").success();
    for (host, address) in [("fd00::1", "10.91.0.12"), ("fd00::2", "10.91.0.11")] {
        lab.hosts.run(host, &format!("ip -4 addr flush dev eth0; ip addr add {address}/24 dev eth0"));
    }
    lab.run(&["ip", "neigh", "flush", "dev", "street"]).success();
    assert_says(&lab.muster("status"), &["10.91.0.11 is now the host of web-2"]);
    lab.muster("up").success();
    assert_eq!(claims(), before);
    assert_eq!(lab.hosts.run("fd00::1", "cat /etc/peers"), "web-1: 10.91.0.12 10.91.0.11");
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("down --yes").success();
    lab.hosts.run("fd00::1", "test ! -e /etc/peers");
}

#[test]
fn a_clone_is_not_taken_for_its_running_original() {
    let lab = Lab::new(2);
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    lab.hosts.run("a1", "cp -a /var/lib/muster-host /nfs");
    lab.hosts.run("a2", "cp -a /nfs/muster-host /var/lib");
    lab.describe("hosts: [a2]");
    assert_says(&lab.muster("up --yes").exits(1), &["a2 is another machine with a copy of the claim of a1"]);
    lab.muster("down --yes").success();
    lab.hosts.run("a1", "test ! -e /var/lib/muster-host");
}

#[test]
fn a_host_moves_to_another_group_and_back_as_the_same_node() {
    let lab = Lab::new(3);
    let describe = |web: &str, batch: &str| {
        let config = lab.hosts.config().display().to_string();
        let files = "files: { /etc/own: '{{ node.name }} {{ group.nodes[0].name }} {{ vars.rack }}' }";
        let file = format!(
            "cluster: lab\nssh: {{ config: {config} }}\nvars: {{ rack: 0 }}\ngroups:\n  \
             web: {{ hosts: [{web}], keep: true, {files} }}\n  batch: {{ hosts: [{batch}], {files} }}\n"
        );
        lab.sandbox.write("cluster.yaml", &file);
    };
    let files = || ["a1", "a2", "a3"].map(|host| lab.hosts.run(host, "cat /etc/own"));
    let claim = || lab.hosts.run("a1", "cat /var/lib/muster-host/claim.json");
    describe("a1, a2", "a3");
    lab.muster("up").success();
    let first_claim = claim();

    describe("a2", "a1, a3");
    assert_says(&lab.muster("up --yes").exits(64), &["give it `node: web-1` in group batch"]);

    describe("a2", "{ address: a1, node: web-1, vars: { rack: 7 } }, a3");
    assert_says(&lab.muster("up").success(), &["from group web to batch"]);
    assert_eq!(files(), ["web-1 batch-1 7", "web-2 web-2 0", "batch-1 batch-1 0"]);
    lab.muster("plan --detailed-exitcode").success();
    describe("a2", "a3");
    assert_says(&lab.muster("up --yes").exits(64), &["--allow-destroy"]);

    describe("a2, a1", "a3");
    lab.muster("up").success();
    assert_eq!(files(), ["web-1 web-1 0", "web-2 web-1 0", "batch-1 batch-1 0"]);
    assert_eq!(claim(), first_claim);
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn hosts_change_groups_as_new_nodes_in_one_run() {
    let lab = Lab::new(3);
    let recipe = "name: cache\ndescription: a cache\ndata: { copy: { kind: disposable, paths: [/srv/copy] } }\n\
                  roles: { member: { description: has the cache } }\n";
    lab.sandbox.write("recipes/cache/recipe.yaml", recipe);
    let describe = |web: &str, batch: &str, check: &str| {
        let config = lab.hosts.config().display().to_string();
        let keys = format!(
            "recipe: cache/member, files: {{ /etc/own: '{{{{ node.name }}}} {check}' }}, \
             health: {{ command: 'grep true /etc/own', timeout: 2s }}"
        );
        let file = format!(
            "cluster: lab\nssh: {{ config: {config} }}\ngroups:\n  \
             web: {{ hosts: [{web}], {keys} }}\n  batch: {{ hosts: [{batch}], {keys} }}\n"
        );
        lab.sandbox.write("cluster.yaml", &file);
    };
    let files = || ["a1", "a2", "a3"].map(|host| lab.hosts.run(host, "cat /etc/own"));
    describe("a1, a2", "a3", "true");
    lab.muster("up").success();
    lab.hosts.run("a2", "mkdir -p /srv/copy; echo cached > /srv/copy/file");

    describe("a1, a3", "a2", "false");
    let failed = lab.muster("up --yes --allow-destroy=2");
    assert_ne!(failed.code, 0);
    assert_says(&failed, &["not created: other nodes are not ready"]);
    assert_eq!(files(), ["web-1 true", "web-2 true", "batch-1 true"]);
    describe("a1, a2", "a3", "true");
    lab.muster("up --yes").success();
    assert_eq!(files(), ["web-1 true", "web-2 true", "batch-1 true"]);

    describe("a1, a3", "a2", "true");
    assert_says(&lab.muster("up --yes --allow-destroy=2").success(), &["it takes over what web-2 leaves"]);
    assert_eq!(files(), ["web-1 true", "batch-2 true", "web-3 true"]);
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("down --yes").success();
}
