//! The filter for the ports of recipes, on used hosts. The host `a3` never joins the cluster.

use muster_testkit::{PATIENCE, wait_for};

use crate::lab::{Lab, assert_says};

/// Answers on two TCP ports and by UDP, with IPv4 and IPv6. It belongs to the host, so it also runs without the recipe.
const SERVERS: &str = r#"
cat >/srv/servers.py <<'END'
import socket
kept = [socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True) for port in (7001, 7002)]
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
udp.bind(("::", 7001))
while True:
    udp.sendto(*udp.recvfrom(9))
END
printf '%s\n' '[Service]' 'ExecStart=python3 /srv/servers.py' '[Install]' WantedBy=multi-user.target >/etc/systemd/system/servers.service
systemctl enable --quiet --now servers
until ss -Hlnu 'sport = :7001' | grep -q .; do sleep 0.1; done
# As Docker publishes a port.
nft 'table ip own { chain published { type nat hook prerouting priority dstnat; tcp dport 7003 redirect to :7002; }; }'
"#;

/// Prints those of its arguments, such as `tcp/192.0.2.1/80`, that answer.
const CLIENT: &str = r#"
import socket, sys
from concurrent.futures import ThreadPoolExecutor
def answers(target):
    protocol, address, port = target.split("/")
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    client = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
    client.settimeout(1.5)
    try:
        client.connect((address, int(port)))
        return protocol == "tcp" or client.send(b"x") and client.recv(9)
    except OSError:
        return False
names, targets = sys.argv[1::2], sys.argv[2::2]
print(*[name for name, found in zip(names, ThreadPoolExecutor(9).map(answers, targets)) if found])
"#;

/// Unlike Debian's unit, it has the default dependencies.
const FIREWALL_OF_RED_HAT: &str =
    "printf '%s\\n' '[Unit]' Before=network-pre.target '[Service]' Type=oneshot RemainAfterExit=yes \
    'ExecStart=nft flush ruleset' '[Install]' WantedBy=multi-user.target >/etc/systemd/system/nftables.service
    systemctl enable --quiet nftables";

const ALL: &str = "other tcp udp published ipv6";

/// The ways to the servers of `a1` that are open to a host.
fn open_to(lab: &Lab, host: &str) -> String {
    let a1 = lab.hosts.host("a1").address();
    let targets = format!(
        "other tcp/{a1}/7002 tcp tcp/{a1}/7001 udp udp/{a1}/7001 published tcp/{a1}/7003 ipv6 tcp/fd00::1/7001"
    );
    lab.hosts.run(host, &format!("python3 -c '{CLIENT}' {targets}")).trim().to_owned()
}

fn describe(lab: &Lab, admit: &str, recipe: &str, others: &str) {
    let (config, password) = (lab.hosts.config(), lab.hosts.password());
    let file = format!(
        "cluster: lab\nsecrets: {{ sudo: {{ command: echo {password} }} }}\nadmit: [{admit}]\n\
         ssh: {{ config: {}, sudo_password: sudo }}\ngroups: {{ app: {{ hosts: [a1], {recipe} }}, {others} }}\n",
        config.display()
    );
    lab.sandbox.write("cluster.yaml", &file);
}

#[test]
fn a_port_without_a_login_admits_only_the_cluster() {
    let lab = Lab::used(3);
    for number in 1..=3 {
        lab.hosts.run(&format!("a{number}"), &format!("ip address add fd00::{number}/64 dev eth0 nodad"));
    }
    lab.hosts.run("a1", SERVERS);
    assert_eq!(open_to(&lab, "a3"), ALL);

    describe(&lab, "", "recipe: swarm/manager", "");
    assert_says(&lab.muster("up").exits(64), &["forges the address of a node reaches port 4789", "by VXLAN"]);

    // The port is in use, so the plan asks.
    lab.recipe("app", "without_login: [{ port: [7001, 7003], what: all rows, forgeable: true }]", &[]);
    describe(&lab, "", "recipe: app", "");
    assert_says(&lab.muster("up").exits(64), &["machines outside the cluster lose access to port 7001", "forges"]);
    lab.muster("up --yes").success();
    assert_eq!(open_to(&lab, "a2"), "other");
    assert_eq!(open_to(&lab, "a1"), "other tcp udp ipv6");
    lab.hosts.run("a1", "! systemctl is-enabled nftables");
    lab.hosts.run("a1", "nft list table ip own; setpriv --reuid=65534 /run/muster/bin/muster --version");

    // A new node is admitted without a question, and other machines only with one.
    describe(&lab, "", "recipe: app", "client: { hosts: [a2] }");
    lab.muster("up").success();
    assert_eq!(open_to(&lab, "a2"), ALL);
    describe(&lab, "{ port: 7001, from: 'fd00::2/127' }", "recipe: app", "");
    let plan = lab.muster("plan").success();
    assert_says(&plan, &["new access to port 7001 from fd00::2/127", "@app port 7001: all rows"]);
    assert!(!plan.to_string().contains("forges"), "{plan}");
    lab.muster("up --yes").success();
    assert_eq!(open_to(&lab, "a2"), "other ipv6");

    // The agent repairs the filter, and a boot loads it without the agent.
    lab.hosts.run("a1", "nft list ruleset >/tmp/saved; nft flush ruleset; nft --check --file /tmp/saved");
    wait_for("the filter", PATIENCE, || (open_to(&lab, "a3") == "other ipv6").then_some(()));
    lab.hosts.run("a1", "systemctl disable --quiet muster-agent");
    lab.hosts.run("a1", FIREWALL_OF_RED_HAT);
    lab.hosts.host("a1").reboot();
    wait_for("the servers", PATIENCE, || lab.try_on("a1", "ss -Hlnu 'sport = :7001' | grep -q .").then_some(()));
    assert_eq!(open_to(&lab, "a3"), "other");
    lab.hosts.run("a1", "systemctl is-active nftables && systemctl enable --quiet --now muster-agent");

    // A port opens also where nothing that leaves the file is undone.
    let keeping = "recipe: app, cloud_init: { muster: { prune: false } }";
    describe(&lab, "{ port: [7001, 7003], from: everybody }", keeping, "");
    lab.muster("up --yes").success();
    wait_for("the open port", PATIENCE, || (open_to(&lab, "a3") == "other tcp udp").then_some(()));
    describe(&lab, "", "recipe: app", "");
    lab.muster("up --yes").success();
    assert_eq!(open_to(&lab, "a3"), "other");

    describe(&lab, "", "", "");
    lab.muster("up --yes").success();
    assert_eq!(open_to(&lab, "a3"), "other tcp udp");

    // The port of a user's own program opens again only after a question.
    describe(&lab, "{ port: 7002, from: 192.0.2.0/24 }", "ports: [7002]", "");
    lab.muster("up --yes").success();
    assert_eq!(open_to(&lab, "a3"), "tcp udp");
    describe(&lab, "", "ports: [7002]", "");
    assert_says(&lab.muster("up").exits(64), &["new access to port 7002"]);

    // The port of sshd never closes.
    lab.hosts.run("a1", "printf 'Port 22\\nPort 7003\\n' >/etc/ssh/sshd_config.d/ports.conf");
    describe(&lab, "", "recipe: app", "");
    assert_says(&lab.muster("up --yes").exits(1), &["sshd listens on port 7003"]);
    lab.hosts.run("a1", "rm /etc/ssh/sshd_config.d/ports.conf");

    // Protected data keeps the `undo` of other steps from running, but not that of the filter.
    describe(&lab, "", "recipe: app, keep: true", "");
    lab.muster("up --yes").success();
    let down = lab.muster("down lab --yes").success();
    assert!(!down.to_string().contains("port-filter"), "{down}");
    assert_eq!(lab.ask("nft list tables; ls -d /run/muster/bin /etc/systemd/system/*/muster-port* 2>/dev/null"), "");
}

#[test]
fn the_plan_asks_about_a_host_that_cannot_filter() {
    let lab = Lab::used(1);
    lab.recipe("app", "without_tls: [{ port: 7001, what: the shop }]", &[]);
    let drop_in =
        "printf '[Service]\\nCapabilityBoundingSet=~CAP_NET_ADMIN\\n' >/etc/systemd/system/service.d/limit.conf";
    lab.hosts.run("a1", &format!("mkdir /etc/systemd/system/service.d; {drop_in}; systemctl daemon-reload"));
    describe(&lab, "", "", "");
    lab.muster("up").success();

    describe(&lab, "", "recipe: app", "");
    assert_says(&lab.muster("up").exits(64), &["cannot use nftables, so everybody reaches port 7001"]);
    lab.muster("up --yes").success();
    lab.until_says("status", "they cannot be filtered");
    lab.muster("plan --detailed-exitcode").success();
}
