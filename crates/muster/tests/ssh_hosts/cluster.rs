//! Clusters of hosts from `up` to `down`: on the owner's network, and behind a jump host.

use muster_testkit::{Sandbox, SshHosts};

fn file(hosts: &SshHosts, listed: &str) -> String {
    format!(
        "cluster: lab
ssh: {{ config: {config} }}
groups:
  web:
    hosts: [{listed}]
    files:
      /etc/motd: 'node {{{{ node.name }}}}'
      /etc/lab/new.conf: 'new'
",
        config = hosts.config().display()
    )
}

#[test]
fn hosts_become_nodes_and_are_left_as_they_were() {
    let Some(hosts) = SshHosts::new(3, 0) else { return };
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    let names = ["a1", "a2", "a3"];
    let look =
        "hostname; cat /etc/motd; stat -c %a /etc/motd; find /etc /usr/local /var/lib -maxdepth 3 -name '*muster*'";
    for name in names {
        hosts.run(name, "echo 'how it was' >/etc/motd; chmod 640 /etc/motd");
    }
    let before = names.map(|name| hosts.run(name, look));

    sandbox.write("cluster.yaml", &file(&hosts, "a1, a2"));
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(hosts.run("a2", "hostname; cat /etc/motd"), "a2\nnode web-2");
    let seen = sandbox.muster(&["exec", "web-1", "--", "hostname"]).success();
    assert_eq!(seen.stdout, "a1\n");
    let again = sandbox.muster(&["up", "--yes"]).success();
    assert!(!again.stderr.contains("configuring"), "{again}");

    // The first leaves, another comes, and the second stays what it was.
    sandbox.write("cluster.yaml", &file(&hosts, "a3, a2"));
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(hosts.run("a2", "cat /etc/motd"), "node web-2");
    assert_eq!(hosts.run("a3", "cat /etc/motd"), "node web-3");
    assert_eq!(hosts.run("a1", look), before[0]);

    sandbox.muster(&["down", "lab", "--yes"]).success();
    assert_eq!(names.map(|name| hosts.run(name, look)), before);
    assert_eq!(hosts.run("a2", "ls /etc/lab; pgrep -a muster; true"), "");
}

#[test]
fn hosts_behind_a_jump_host_become_nodes() {
    let Some(hosts) = SshHosts::new(0, 2) else { return };
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    sandbox.write("cluster.yaml", &file(&hosts, "'b[1-2]'"));
    sandbox.muster(&["up", "--yes"]).success();
    let seen = sandbox.muster(&["exec", "*", "--", "hostname"]).success();
    assert!(seen.stdout.contains("web-1  b1\n") && seen.stdout.contains("web-2  b2\n"), "{seen}");
    sandbox.muster(&["down", "lab", "--yes"]).success();
    assert_eq!(hosts.run("b2", "ls /var/lib | grep muster; pgrep -a muster; true"), "");
}
