//! Clusters of hosts from `up` to `down`: on the owner's network, and behind a jump host.

use muster_testkit::{Running, Sandbox, SshHosts, wait_for};

use crate::lab::PATIENCE;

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
    let hosts = SshHosts::new(3, 0);
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    let names = ["a1", "a2", "a3"];
    let look = "hostname; cat /etc/motd; stat -c '%a %Y' /etc/motd; find /etc /usr/local /var/lib -maxdepth 3 -name '*muster*'";
    for name in names {
        hosts.run(name, "echo 'how it was' >/etc/motd; chmod 640 /etc/motd; touch -d 2020-02-02 /etc/motd");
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

    // Minimal systems lack these programs.
    hosts.run("a2", "mv /usr/bin/find /usr/bin/xargs /srv");
    sandbox.muster(&["down", "lab", "--yes"]).success();
    hosts.run("a2", "mv /srv/find /usr/bin");
    assert_eq!(names.map(|name| hosts.run(name, look)), before);
    assert_eq!(hosts.run("a2", "ls /etc/lab; pgrep -a muster; true"), "");
}

#[test]
fn hosts_behind_a_jump_host_become_nodes() {
    let hosts = SshHosts::new(0, 2);
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    hosts.run("gate", "usermod -s /usr/sbin/nologin plain");
    // The hosts accept only the key with a relative path, and `down` runs in another folder.
    let config = fs_err::read_to_string(hosts.config()).unwrap();
    let key = format!("  IdentityFile {}\n", hosts.key().display());
    let own = sandbox.write("config", &format!("{}Host gate\n{key}", config.replace(&key, "")));
    fs_err::copy(hosts.key(), sandbox.work().join("key")).unwrap();
    let ssh = format!("{}, jump: plain@gate, key: key", own.display());
    sandbox.write("cluster.yaml", &file(&hosts, "'b[1-2]'").replace(hosts.config().to_str().unwrap(), &ssh));
    sandbox.muster(&["up", "--yes"]).success();
    let seen = sandbox.muster(&["exec", "*", "--", "hostname"]).success();
    assert!(seen.stdout.contains("web-1  b1\n") && seen.stdout.contains("web-2  b2\n"), "{seen}");
    let mut down = sandbox.command(&["down", "lab", "--yes"]);
    down.current_dir("/");
    Running::start(down).wait().success();
    assert_eq!(hosts.run("b2", "ls /var/lib | grep muster; pgrep -a muster; true"), "");
    let connections = || hosts.run("gate", "pgrep -u plain; true");
    wait_for("the end of the connection to the jump host", PATIENCE, || connections().is_empty().then_some(()));
}
