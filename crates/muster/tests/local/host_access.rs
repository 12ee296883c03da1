//! Connections between a cluster and the outside: published ports, mounted folders, host names, outgoing connections.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use muster_testkit::{
    PATIENCE, Running, Sandbox, free_port, program, require_networks, require_nodes, require_nodes_as_plain_user,
    scenarios, wait_for,
};

/// A web server on each node, which returns the node's name.
const SERVER: &str = "mkdir -p /srv/www; hostname > /srv/www/index.html; cd /srv/www; \
                      setsid python3 -m http.server 80 >/dev/null 2>&1 &";

fn get(port: u16) -> String {
    let Ok(mut stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else { return String::new() };
    let mut text = String::new();
    let asked = stream.write_all(b"GET / HTTP/1.0\r\n\r\n").and_then(|()| stream.read_to_string(&mut text));
    asked.map(|_| text.rsplit("\r\n").next().unwrap_or_default().trim().to_owned()).unwrap_or_default()
}

/// The same request from another account of this machine.
fn get_as_nobody(port: u16) -> String {
    let words = ["--reuid", "65534", "--regid", "65534", "--clear-groups", "curl", "-s"];
    let output = Command::new("setpriv").args(words).arg(format!("http://127.0.0.1:{port}/")).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

scenarios! {
    "host_access.scenarios.md":
    another_network_is_refused_before_a_machine_is_replaced,
    folders_of_the_machine_are_seen_and_written_only_where_the_file_says_so,
}

#[test]
fn ports_lead_to_the_nodes_of_a_group_in_turn_and_close_with_it() {
    require_nodes();
    let sandbox = Sandbox::new(program!());
    let (port, other) = (free_port(), free_port());
    let file = |port: u16| {
        format!(
            "cluster: open\ngroups:\n  web:\n    count: 2\n    publish: [\"{port}:80\"]\n    cloud_init:\n      runcmd:\n        - {SERVER}\n"
        )
    };
    sandbox.write("cluster.yaml", &file(port));
    // A cluster that was refused before its first node was created leaves nothing behind.
    let taken = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    sandbox.muster(&["up"]).exits(1);
    assert!(!sandbox.state().join("clusters").exists());
    drop(taken);
    sandbox.muster(&["up"]).success();
    for name in ["web-1", "web-2"] {
        wait_for("both nodes", PATIENCE, || (get(port) == name).then_some(()));
    }
    let health = |port: u16| {
        sandbox.muster(&["explain", &format!("port/{port}"), "--json"]).json()["conditions"][0]["state"].clone()
    };
    assert_eq!(health(port), "healthy");
    // Only the owner can use the port, unless the file says otherwise.
    if nix::unistd::geteuid().is_root() {
        assert_eq!(get_as_nobody(port), "");
        let open = file(port).replace(&format!("\"{port}:80\""), &format!("{{ port: \"{port}:80\", anyone: true }}"));
        sandbox.write("cluster.yaml", &open);
        sandbox.muster(&["up"]).exits(64);
        sandbox.muster(&["up", "--yes"]).success();
        assert!(get_as_nobody(port).starts_with("web-"));
    }
    // Forwarding connects to one node, and ends with the command.
    let mut forward = sandbox.start(&["forward", "--json", "web-2", "0:80"]);
    let line = forward.wait_line(PATIENCE, |_| true).unwrap();
    let reported: serde_json::Value = serde_json::from_str(&line).unwrap();
    let listens = reported["forwards"][0]["listens"].as_str().unwrap().to_owned();
    let forwarded = listens.rsplit(':').next().unwrap().parse().unwrap();
    assert_eq!([get(forwarded), get(forwarded)], ["web-2", "web-2"]);
    forward.signal(nix::sys::signal::Signal::SIGINT);
    forward.wait().success();
    assert_eq!(get(forwarded), "");
    // A port that is already in use is reported before anything changes.
    let taken = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, other)).unwrap();
    sandbox.write("cluster.yaml", &file(other));
    let refused = sandbox.muster(&["up"]).exits(1);
    assert!(refused.stderr.contains(&format!("port {other} of this machine")), "{refused}");
    assert!(refused.stderr.contains("hint:"), "{refused}");
    assert!(!get(port).is_empty());
    assert_eq!(health(other), "warning");
    drop(taken);
    sandbox.muster(&["up"]).success();
    assert_eq!((get(port), get(other).is_empty()), (String::new(), false));
    sandbox.muster(&["down", "--yes"]).success();
    assert_eq!(get(other), "");
}

/// Two separate networks: one in which the program runs, instead of the machine's own, and one beyond it with a web server.
struct World {
    machine: Running,
    _beyond: Running,
    _server: Running,
}

const SERVER_BEYOND: &str = "198.51.100.254:8099";

impl World {
    fn new(sandbox: &Sandbox) -> Self {
        let holder = || {
            let mut command = Command::new("unshare");
            command.args(["--net", "--", "sh", "-c", "ip link set lo up; echo there; exec sleep 1000"]);
            let mut running = Running::start(command);
            running.wait_line(PATIENCE, |line| line == "there\n").unwrap();
            running
        };
        let (machine, beyond) = (holder(), holder());
        // New networks start with the machine's settings.
        run(&machine, "echo 0 > /proc/sys/net/ipv4/ip_forward");
        sandbox.write("www/index.html", "from beyond\n");
        let cable = format!("ip link add beyond type veth peer name machine netns {}", beyond.pid());
        run(&machine, &format!("{cable}; ip addr add 198.51.100.1/24 dev beyond; ip link set beyond up"));
        run(&beyond, "ip addr add 198.51.100.254/24 dev machine; ip link set machine up");
        run(&machine, "ip route add default via 198.51.100.254");
        // Simulates distance: acknowledgements arrive only with the answer, and not immediately.
        run(
            &beyond,
            "nft 'table ip far { chain out { type filter hook output priority 0; ip length 52 tcp flags == ack drop; }; }'",
        );
        let mut server = Command::new("python3");
        server.args(["-u", "-m", "http.server", "8099", "--bind", "198.51.100.254", "--directory"]);
        server.arg(sandbox.work().join("www"));
        let mut server = Running::start(within(&beyond, &server));
        server.wait_line(PATIENCE, |line| line.contains("Serving")).unwrap();
        Self { machine, _beyond: beyond, _server: server }
    }

    /// Runs the program with the `PATH` that Debian gives to plain users.
    fn muster(&self, sandbox: &Sandbox, arguments: &[&str]) -> muster_testkit::Output {
        let mut command = sandbox.command(arguments);
        command.env("PATH", "/usr/local/bin:/usr/bin:/bin");
        Running::start(within(&self.machine, &command)).wait()
    }

    /// The state of the machine's network: firewall rules, links, and forwarding.
    fn traces(&self) -> String {
        let script = "nft list ruleset; ip -o link | cut -d: -f2 | cut -d@ -f1; cat /proc/sys/net/ipv4/ip_forward";
        let output = within(&self.machine, Command::new("sh").args(["-c", script])).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

fn run(network: &Running, script: &str) {
    let output = within(network, Command::new("sh").args(["-ec", script])).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The same command in another network.
fn within(network: &Running, command: &Command) -> Command {
    let mut inside = Command::new("nsenter");
    inside.arg(format!("--net=/proc/{}/ns/net", network.pid())).arg("--").arg(command.get_program());
    inside.args(command.get_args());
    if command.get_envs().next().is_some() {
        inside.env_clear().envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    }
    if let Some(folder) = command.get_current_dir() {
        inside.current_dir(folder);
    }
    inside
}

const UPLINK: &str = "cluster: out\nlocal: { uplink: true }\ngroups:\n  web: { count: 2 }\n";

fn shepherd(sandbox: &Sandbox) -> nix::unistd::Pid {
    let path = sandbox.state().join("clusters/out/local/shepherd.json");
    let identity: serde_json::Value = serde_json::from_slice(&fs_err::read(path).unwrap()).unwrap();
    nix::unistd::Pid::from_raw(identity["pid"].as_i64().unwrap().try_into().unwrap())
}

fn fetch(world: &World, sandbox: &Sandbox) -> String {
    let script =
        format!("import urllib.request as r; print(r.urlopen('http://{SERVER_BEYOND}/', timeout=20).read().decode())");
    let fetched = world.muster(sandbox, &["exec", "web-2", "--", "python3", "-c", &script]).success();
    fetched.stdout.trim().to_owned()
}

#[test]
fn nodes_reach_what_the_machine_reaches_and_nothing_of_it_is_left() {
    require_nodes();
    require_networks();
    let sandbox = Sandbox::new(program!());
    let world = World::new(&sandbox);
    sandbox.write("cluster.yaml", UPLINK);
    // A firewall that drops unknown traffic, like Docker's.
    run(&world.machine, "iptables -P FORWARD DROP");
    let before = world.traces();
    world.muster(&sandbox, &["up"]).success();
    assert_eq!(fetch(&world, &sandbox), "from beyond");
    assert!(world.traces().contains("table ip muster-out-"), "{}", world.traces());
    world.muster(&sandbox, &["down", "--yes"]).success();
    assert_eq!(world.traces(), before);
    run(&world.machine, "nft flush ruleset");
    let before = world.traces();
    world.muster(&sandbox, &["up"]).success();
    // The machine can reach the nodes by these addresses, too.
    let hosts = world.muster(&sandbox, &["node", "addresses", "--json"]).success().json();
    let address = hosts["nodes"][0]["addresses"][0].as_str().unwrap();
    let ping = within(&world.machine, Command::new("ping").args(["-c1", "-W5", address])).output().unwrap();
    assert!(ping.status.success(), "{}", String::from_utf8_lossy(&ping.stdout));
    // Killed nodes start again, and settings that a reboot removes are restored.
    for booted in [false, true] {
        nix::sys::signal::kill(shepherd(&sandbox), nix::sys::signal::Signal::SIGKILL).unwrap();
        if booted {
            run(&world.machine, "nft flush ruleset; echo 0 > /proc/sys/net/ipv4/ip_forward");
        }
        world.muster(&sandbox, &["up"]).success();
        assert_eq!(fetch(&world, &sandbox), "from beyond");
    }
    // Reloading the machine's firewall removes all rules first.
    run(&world.machine, "nft flush ruleset");
    world.muster(&sandbox, &["up"]).success();
    assert_eq!(fetch(&world, &sandbox), "from beyond");
    nix::sys::signal::kill(shepherd(&sandbox), nix::sys::signal::Signal::SIGKILL).unwrap();
    world.muster(&sandbox, &["down", "--yes"]).success();
    assert_eq!(world.traces(), before);
}

#[test]
fn a_plain_user_s_nodes_get_out_by_a_program_that_ends_with_them() {
    require_nodes_as_plain_user();
    require_networks();
    if !["pasta", "slirp4netns"].iter().any(|name| std::path::Path::new("/usr/bin").join(name).exists()) {
        muster_testkit::skipped("neither pasta nor slirp4netns is here");
    }
    let sandbox = Sandbox::of_plain_user(program!());
    let world = World::new(&sandbox);
    let before = world.traces();
    sandbox.write("cluster.yaml", UPLINK);
    world.muster(&sandbox, &["up"]).success();
    assert_eq!(fetch(&world, &sandbox), "from beyond");
    nix::sys::signal::kill(shepherd(&sandbox), nix::sys::signal::Signal::SIGKILL).unwrap();
    world.muster(&sandbox, &["up"]).success();
    assert_eq!(fetch(&world, &sandbox), "from beyond");
    world.muster(&sandbox, &["down", "--yes"]).success();
    assert_eq!(world.traces(), before);
    assert_eq!(sandbox.traces().number("process"), 0, "{}", sandbox.traces());
}
