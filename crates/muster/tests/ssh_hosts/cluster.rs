//! Clusters of hosts from `up` to `down`: on the owner's network, and behind a jump host.

use muster_testkit::{Running, Sandbox, SshHosts, wait_for};

use crate::lab::{Lab, PATIENCE, assert_says};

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
#[ignore = "soak long"]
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

#[test]
#[ignore = "soak long"]
fn commands_take_the_names_of_hosts_and_groups() {
    let lab = Lab::new(3);
    let config = fs_err::read_to_string(lab.hosts.config()).unwrap();
    fs_err::write(lab.hosts.config(), format!("Host web-1\n  HostName 10.91.0.12\n{config}")).unwrap();
    lab.sandbox.write("hosts.ini", "core.example.org ansible_host=a1\n");
    lab.describe("hosts: [a3, { inventory: hosts.ini }, web-1]");
    lab.muster("up --yes").success();

    for (name, host) in [("a3", "a3"), ("core", "a1"), ("core.example.org", "a1"), ("web!a3!web-3", "a1")] {
        assert_eq!(lab.muster(&format!("exec {name} -- hostname")).success().stdout.trim_end(), host, "{name}");
    }
    for line in ["exec web-1 -- hostname", "explain web-1", "gossip info web-1", "node rm web-[1-2] --yes"] {
        assert_says(&lab.muster(line).exits(64), &["and of the host of web-3", "`name=web-1` for the node"]);
    }
    assert_eq!(lab.muster("exec name=web-1 -- hostname").success().stdout, "a3\n");
    assert_says(&lab.muster("status").success(), &["HOST", "core.example.org"]);
    assert_eq!(lab.muster("status --json").success().json()["hosts"]["web-1"], "a3");
    lab.sandbox.write("terminal.py", include_str!("terminal.py"));
    let program = lab.sandbox.program().to_str().unwrap();
    let in_terminal = lab.run(&["python3", "terminal.py", "", program, "exec", "web", "--", "hostname"]).success();
    assert_says(&in_terminal, &["web-1 (a3)", "web-2 (core.example.org)"]);
    assert!(lab.muster("exec web -- hostname").success().stdout.contains("web-1  a3\n"));
    assert_eq!(lab.muster("explain name=web-1 --json").success().json()["host"], "a3");
    assert_says(&lab.muster("explain core").success(), &["web-2: ready", "host: core.example.org"]);
    assert_says(&lab.muster("gossip info a3").success(), &["web-1 (muster"]);
    assert_eq!(lab.muster("gossip members core --json").success().json()["members"][0]["name"], "web-2");
    assert_says(&lab.muster("audit --node a3").success(), &["exec a3"]);
    lab.muster("logs core.example.org").success();
    lab.muster("plan --limit a3").success();
    for line in [
        "node rm web --yes",
        "node replace web --yes",
        "up --yes --allow-destroy web",
        "up --replace web",
        "service fence web",
    ] {
        assert_says(&lab.muster(line).exits(64), &["`web` is a group", "`@web`"]);
    }
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn a_first_file_has_the_roles_and_users_of_the_hosts() {
    let mut lab = Lab::new(3);
    lab.sandbox.set_variable("MUSTER_SSH_CONFIG", lab.hosts.config().display().to_string());
    let login = lab.muster("exec --hosts a1 -- id -un").success().stdout.split_whitespace().last().unwrap().to_owned();
    lab.hosts.run("a1", "useradd -u 4101 ann; useradd -u 4102 bob; useradd -u 4105 -e 2001-01-01 gone");
    lab.hosts.run("a2", "useradd -u 4101 ann; useradd -u 4103 bob; useradd -u 4104 -s /usr/sbin/nologin app");
    let written = |file: &str| {
        lab.muster(&format!("file fmt --check {file}")).success();
        fs_err::read_to_string(lab.sandbox.work().join(file)).unwrap()
    };

    let done = lab.muster("init --name lab --hosts a[1-3] --recipe slurm -o slurm.yaml").success();
    assert_says(&done, &["the user bob is left out, since its ids differ: 4102:4102 on a1, 4103:4103 on a2"]);
    assert_says(&done, &["the user gone is left out, since it has an expiry date on a1"]);
    let text = written("slurm.yaml");
    for part in [
        "\nnode_names: hosts ",
        "\n    - { name: ann, uid: 4101, gid: 4101 }\n",
        "  head:\n    recipe: slurm/head\n    hosts: [a1]\n  compute:\n    recipe: slurm/compute\n    hosts: [\"a[2-3]\"]\n",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains(&format!("name: {login},")) && !text.contains("name: app"), "{text}");
    lab.muster("init --hosts a3 --recipe slurm -o one/cluster.yaml").success();
    assert!(written("one/cluster.yaml").contains("recipe: [slurm/head, slurm/compute]\n    hosts: [a3]\n"));

    lab.sandbox.write("roles.ini", "[compute]\na1\n[head]\na2\n");
    lab.muster("init --inventory roles.ini --recipe slurm -o roles.yaml").success();
    assert!(written("roles.yaml").contains("slurm/head\n    hosts: { inventory: roles.ini, group: head }"));
    lab.sandbox.write("flat.ini", "big ansible_host=a3\na1\na2\n");
    lab.muster("init --inventory flat.ini --recipe slurm -o flat.yaml").success();
    assert!(written("flat.yaml").contains("slurm/compute\n    hosts: { inventory: flat.ini, group: \"all,!big\" }"));

    assert_says(&lab.muster("init --hosts a1,a2:1").exits(69), &["cannot read a2:1", "nothing was written"]);
    lab.muster("init --name lab --inventory flat.ini").success();
    assert!(written("cluster.yaml").contains("#     ann: { uid: 4101 }\n"));
    lab.muster("up --yes").success();
    assert_says(&lab.muster("exec * -- hostname").success(), &["big  a3", "a1   a1"]);
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn only_new_nodes_are_named_after_their_hosts() {
    let lab = Lab::new(3);
    let apply = |top: &str, hosts: &str| {
        lab.describe_with(top, "", &format!("hosts: [{hosts}], files: {{ /etc/node: '{{{{ node.name }}}}' }}"));
        lab.muster("up --yes").success();
        ["a1", "a2", "a3"].map(|host| lab.hosts.run(host, "cat /etc/node 2>/dev/null || printf -")).join(" ")
    };
    assert_eq!(apply("", "a1"), "web-1 - -");
    assert_eq!(apply("node_names: hosts", "a2, a1"), "web-1 a2 -");
    lab.muster("plan --detailed-exitcode").success();
    lab.muster("status").success();

    // A new cluster would have a node `a1`, but this one has none.
    let backup = "node_names: hosts\nsecrets: { vault: { command: echo secret } }\nbackup: { to: 'node://a1/srv/b', password: vault }";
    lab.describe_with(backup, "", "hosts: [a2, a1]");
    assert_says(&lab.muster("plan").exits(65), &["the file puts the backups on a1", "give a1 `node: web-1`"]);

    assert_eq!(apply("", "10.91.0.12, a1, a3"), "web-1 a2 web-2");
    assert_eq!(apply("node_names: hosts", "a1, a3"), "web-1 - web-2");
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn the_output_speaks_of_hosts_and_users_and_repeats_no_known_warning() {
    const WARNING: &str = "no backup covers group/pages";
    const PORT: &str = "@web port 9400";
    let lab = Lab::new(3);
    let describe = |hosts: &str, keys: &str| {
        let data = "keep: false, files: { /srv/pages: { folder: true } }, data: { pages: { paths: /srv/pages } }";
        lab.describe_with("gossip: { metrics_port: 9400 }", "", &format!("hosts: [{hosts}], {data}, {keys}"));
    };
    describe("a1, a2, a3", "");
    let plan = lab.muster("plan").success();
    assert_says(&plan, &["on ssh: add 3", "web-[1-3]  add: new in the file (hosts a[1-3])", WARNING]);
    assert_says(&plan, &["installs Muster's agent", "adds the folder /srv/pages"]);
    let first = lab.muster("up --yes").success();
    assert_says(&first, &["web-1  adding  (host a1)", "HOST", WARNING, PORT]);
    assert!(!first.stderr.contains("creating") && !first.stderr.contains("booting"), "{first}");
    assert_says(&lab.muster("down").exits(64), &["release 3 hosts, which keep their disks"]);

    describe("a1, a2", "users: { bob: { sudo: 'ALL=(ALL) ALL' } }");
    let edit =
        ["release 1", "(hosts a[1-2]; adds user bob, with sudo)", "web-3      release: ", "(host a3", WARNING, PORT];
    assert_says(&lab.muster("plan").success(), &edit);
    let actions = lab.muster("plan --json").success().json()["actions"].clone();
    assert_eq!((&actions[0]["steps"][0], &actions[2]["verb"]), (&"users[bob]".into(), &"remove".into()));
    assert_eq!(
        (&actions[0]["effects"][0], &actions[2]["host_name"]),
        (&"adds user bob, with sudo".into(), &"a3".into())
    );
    let second = lab.muster("up --yes --allow-destroy a3").success();
    assert_says(&second, &["web-3  releasing", "2 of 2 ready, 1 released", "1 known warning still applies"]);
    assert!(!second.stderr.contains(WARNING) && !second.stderr.contains(PORT), "{second}");
    assert_says(&lab.muster("down --yes").success(), &["lab: 2 released"]);
}

#[test]
#[ignore = "soak long"]
fn a_new_host_does_not_become_the_first_node_by_its_name() {
    let lab = Lab::new(3);
    let first_after = |hosts: &str| {
        let files = "files: { /etc/first: '{{ groups.web.nodes[0].name }}' }";
        lab.describe_with("node_names: hosts", "", &format!("hosts: [{hosts}], {files}"));
        lab.muster("up --yes").success();
        lab.muster("plan --detailed-exitcode").success();
        lab.muster("plan --saved --detailed-exitcode").success();
        lab.hosts.run("a2", "cat /etc/first")
    };
    assert_eq!(first_after("a3, a2"), "a3");
    assert_eq!(first_after("a1, a2, a3"), "a3");
    assert_eq!(first_after("10.91.0.13, a2"), "a3");
    assert_eq!(first_after("10.91.0.11, a2"), "a2");
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn the_name_of_a_host_means_the_node_that_is_on_it_now() {
    let lab = Lab::new(3);
    lab.describe("hosts: [a1, { address: a2, node: web-2 }]");
    lab.muster("up --yes").success();

    // The run records the file, but leaves web-2 where it is.
    lab.describe("hosts: [a1, { address: a3, node: web-2 }], files: { /etc/site: one }");
    lab.muster("up --yes --limit a1").success();
    assert_eq!(lab.muster("exec a2 -- hostname").success().stdout, "a2\n");
    assert_says(&lab.muster("exec a3 -- hostname").exits(64), &["there is no a3"]);
    assert_eq!(lab.muster("status --json").json()["hosts"]["web-2"], "a2");

    lab.describe("hosts: [a1]");
    lab.muster("up --yes --limit a1").success();
    assert_says(&lab.muster("plan").success(), &["web-2  release: ", "(host a2"]);

    lab.describe_with("node_names: hosts", "", "hosts: [a1, a2, a3]");
    assert_says(&lab.muster("up").success(), &["add 1", "3 of 3 ready"]);
    assert_says(&lab.muster("exec a* -- hostname").success(), &["it does not mean the hosts a[1-2]"]);
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn services_take_the_names_of_hosts() {
    let lab = Lab::new(5);
    lab.describe("hosts: [a3, a1, a2, a4, a5]");
    lab.muster("up --yes").success();
    let runs = |host| !lab.hosts.run(host, "pgrep -fx 'sleep 987653'; true").is_empty();

    lab.muster("service add clock --nodes a[1-2] -- sleep 987653").success();
    assert!(!runs("a3"));
    for host in ["a1", "a2"] {
        lab.muster(&format!("service move clock {host}")).success();
        assert!(runs(host), "{host}");
    }

    for host in ["a1", "a3"] {
        lab.take_offline(host);
    }
    lab.muster("service recover a1,a3").success();
    let voters = lab.muster("service status --json").any_json()["voters"].to_string();
    assert!(voters.contains("web-5") && !voters.contains("web-1"), "{voters}");
    for host in ["a1", "a3"] {
        lab.bring_online(host);
    }
}
