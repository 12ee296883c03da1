//! Hosts with the real ufw and firewalld, which admit only `ssh`.

use muster_testkit::{Qemu, Sandbox, figure, require_nodes};

use crate::lab::assert_says;
use crate::machines::Machines;

const GROUPS: &str = "
  ufw: { image: debian-12, count: 2, cloud_init: { packages: [ufw] } }
  zones: { provider: PROVIDER, image: IMAGE, cloud_init: { packages: [firewalld], runcmd: [systemctl stop firewalld] } }
";
const RULES: &str = "ufw show added; firewall-offline-cmd --list-all-zones | grep 'rule ' | sort
    firewall-cmd --list-all-zones | grep 'rule ' | sort; true";

#[test]
#[ignore = "soak hosts"]
fn ports_are_named_or_opened_and_only_our_rules_are_removed() {
    require_nodes();
    open_and_close(
        &Machines::new(&GROUPS.replace("PROVIDER", "local").replace("IMAGE", "debian-12"), None),
        Extent::WithEdits,
    );
}

#[test]
#[ignore = "soak stock-linux"]
fn on_stock_linux() {
    require_nodes();
    let qemu = Qemu::unpacked();
    open_and_close(
        &Machines::new(&GROUPS.replace("PROVIDER", "qemu").replace("IMAGE", "debian-13"), Some(&qemu)),
        Extent::UpAndDown,
    );
    figure("parts", "firewall");
}

/// In an emulator, each plan takes half a minute to ask firewalld.
#[derive(Clone, Copy, PartialEq)]
enum Extent {
    UpAndDown,
    WithEdits,
}

fn open_and_close(machines: &Machines, extent: Extent) {
    let address = |host| machines.run(host, "hostname -I | cut -d ' ' -f 1").trim().to_owned();
    for host in ["ufw-1", "ufw-2"] {
        // The administrator has made one of the rules that the cluster needs.
        let own = format!("ufw allow log from {} to any port 7376 proto udp", address("zones-1"));
        let denied = format!("ufw deny from {} to any port 7378 proto tcp", address("ufw-2"));
        machines.run(host, &format!("ufw logging off; ufw allow 22/tcp; {own}; {denied}; ufw --force enable"));
    }
    machines.run(
        "zones-1",
        &format!(
            "systemctl start firewalld; firewall-cmd --add-rich-rule='rule port port=81 protocol=tcp accept'
            firewall-cmd --zone=internal --add-source={}",
            address("ufw-1")
        ),
    );
    let rules = || ["ufw-1", "ufw-2", "zones-1"].map(|host| machines.run(host, RULES));
    let before = rules();

    let sandbox = Sandbox::new(crate::program());
    let describe = |hosts: &str, opens: bool| {
        let ssh = format!("ssh: {{ config: {}, open_firewall: {opens} }}", machines.config.display());
        sandbox.write("cluster.yaml", &format!("cluster: lab\n{ssh}\ngroups: {{ n: {{ hosts: [{hosts}] }} }}\n"));
    };
    let muster = |line: &str| sandbox.start(&line.split(' ').collect::<Vec<_>>()).wait_within(crate::lab::PATIENCE * 3);
    describe("ufw-1, zones-1", false);
    let needed = "is active, and must admit TCP 7374, 7376, 7378 and UDP 7376";
    assert_says(&muster("plan").success(), &[&format!("n-1: ufw {needed}"), &format!("n-2: firewalld {needed}")]);

    describe("ufw-1, zones-1", true);
    assert_says(&muster("plan").success(), &["n-1/ufw", "allow TCP 7374, 7376, 7378 from n-2", "n-2/firewalld"]);
    assert_eq!(rules(), before);
    muster("up").success();
    muster("plan --detailed-exitcode").success();
    let pair = rules();
    machines.run("ufw-1", &format!("bash -c ': </dev/tcp/{}/7374'", address("zones-1")));

    let close = || {
        assert_says(&muster("down --yes").success(), &["nothing is left"]);
        assert_eq!(rules(), before);
    };
    if extent == Extent::UpAndDown {
        return close();
    }

    // A reverted edit takes its rules with it.
    let file = fs_err::read_to_string(sandbox.work().join("cluster.yaml")).unwrap();
    let edit = "rollout: true, ports: [8123], cloud_init: { runcmd: ['false'] }, hosts:";
    sandbox.write("cluster.yaml", &file.replace("hosts:", edit));
    assert_says(&muster("up --yes"), &["allow TCP 8123", "version 2 was not applied"]);
    assert_eq!(rules(), pair);

    sandbox.write("cluster.yaml", &file.replace("open_firewall", "open_all_ports: true, open_firewall"));
    assert_says(&muster("up --yes").success(), &["allow TCP 1-65535 and UDP 1-65535 from n-2"]);
    muster("plan --detailed-exitcode").success();
    assert!(rules()[0].contains("1:65535") && rules()[2].contains("1-65535"));
    sandbox.write("cluster.yaml", &file);
    muster("up --yes --limit n-2").success();
    assert!(rules()[0].contains("1:65535"), "an excluded node loses no rule");
    muster("up --yes").success();
    assert_eq!(rules(), pair);

    // The rules for tunnels stay until the run that removes them has succeeded.
    machines.run("ufw-1", "ufw allow 51820/udp");
    machines.run("zones-1", "firewall-cmd --zone=internal --add-port=51820/udp");
    sandbox.write("cluster.yaml", &format!("{file}vpn: {{ hub: n }}\n"));
    muster("up --yes").success();
    sandbox.write("cluster.yaml", &file.replace("hosts:", "health: { command: 'false', timeout: 2s }, hosts:"));
    assert_says(&muster("up --yes"), &["no firewall rule was removed"]);
    assert!(rules()[0].contains("from 172.28."));
    sandbox.write("cluster.yaml", &file);
    muster("up --yes").success();
    machines.run("ufw-1", "ufw delete allow 51820/udp");
    assert_eq!(rules(), pair);

    let restored = "remove host ufw-1: its agent is removed, and it is restored";
    let closed = "remove firewall n-1/ufw: no longer allow TCP 7374, 7376, 7378 from n-2";
    assert_says(&muster("down --dry-run").success(), &[restored, closed]);
    assert_says(&muster("status --json").success(), &["ufw admits the other nodes"]);
    machines.run("ufw-1", &format!("ufw delete allow from {} to any port 7378 proto tcp", address("zones-1")));
    assert_says(&muster("status").success(), &["ufw has no rule for TCP 7378 from n-2"]);

    describe("ufw-1, zones-1, ufw-2", true);
    let grown = muster("up").success();
    assert_says(&grown, &["n-1: ufw has rules that deny TCP 7378 from n-3"]);
    assert!(rules()[2].contains(&format!("\"{}\"", address("ufw-2"))), "{grown}");
    describe("ufw-1, zones-1", false);
    muster("up --yes").success();
    assert_eq!(rules(), pair);

    // Muster has not started this service, so it is the administrator's.
    machines.run("zones-1", "systemctl stop firewalld");
    muster("up").success();
    machines.run("zones-1", "! systemctl is-active firewalld");
    machines.run(
        "zones-1",
        "systemctl start firewalld; firewall-cmd --add-rich-rule='rule port port=81 protocol=tcp accept'",
    );
    close();
}
