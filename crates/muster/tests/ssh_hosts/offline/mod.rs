//! Hosts that reach only each other and the owner, whose own network has a mirror.

mod applications;

use std::process::Command;

use muster_testkit::{PATIENCE, Package, Running, SshHosts, wait_for};

use crate::lab::{Lab, assert_says};

/// The hosts have no route to this address.
const MIRROR: &str = "10.92.0.1";
const PROXY_SETTINGS: &str =
    "grep -rlsE 'muster:[0-9a-f]+@|_proxy=' /etc /var/lib/muster /var/log/apt --exclude-dir=ssl";

/// Serves the repository of the hosts until it is dropped.
pub(crate) fn serve_mirror(lab: &Lab) -> Running {
    lab.run(&["ip", "address", "add", &format!("{MIRROR}/32"), "dev", "lo"]).success();
    let mut command = Command::new("python3");
    command.args(["-c", include_str!("mirror.py"), MIRROR]).current_dir(lab.hosts.repository().folder());
    let mirror = Running::start(command);
    wait_for("the mirror", PATIENCE, || mirror.stderr().contains("ready").then_some(()));
    mirror
}

fn use_source(lab: &Lab, host: &str, url: &str) {
    lab.hosts.run(host, &format!("echo 'deb [trusted=yes] {url} bookworm main' >/etc/apt/sources.list"));
}

/// Used hosts, which the owner knows as `admin`, and a mirror with these packages of Debian.
fn with_packages(count: u8, packages: &str) -> (Lab, Running) {
    let hosts = SshHosts::used(count, &crate::program());
    hosts.repository().add_from_debian(&hosts.run("a1", "cat /var/lib/dpkg/status"), packages);
    let lab = crate::systems::with_config(Lab::on(hosts));
    for number in 1..=count {
        use_source(&lab, &format!("a{number}"), &format!("http://{MIRROR}:8000"));
    }
    let mirror = serve_mirror(&lab);
    (lab, mirror)
}

/// Prints the status of a request to the named server, of a tunnel to it, and of requests to another port and without the password.
const PROBES: &str = r#"get() { curl --silent --output /dev/null --write-out '%{http_code} ' "$@" || true; }
{
    get http://10.92.0.1:8000/
    get --proxytunnel http://10.92.0.1:8000/
    get http://10.92.0.1:8001/
    get --proxy "http://${http_proxy#*@}" http://10.92.0.1:8000/
} >/srv/answers
echo "$http_proxy" >/srv/proxy"#;

#[test]
fn apt_and_pip_reach_only_the_planned_servers_and_only_during_the_run() {
    let lab = Lab::used(1);
    lab.hosts.repository().add("tool", &Package { script: PROBES, noise_bytes: 3 << 20, ..Package::default() });
    lab.hosts.repository().add("late", &Package::default());
    crate::steps::Software::publish_software(&lab);
    let _mirror = serve_mirror(&lab);
    use_source(&lab, "a1", &format!("http://{MIRROR}:8000"));

    lab.describe("hosts: [admin@a1], packages: [tool]");
    assert_says(&lab.muster("plan").success(), &["route 10.92.0.1:8000", "web-1 cannot reach", "opens access"]);
    assert_says(&lab.muster("up").exits(64), &["--yes"]);
    lab.muster("up --yes").success();
    assert_eq!(lab.ask("cat /srv/answers"), "200 200 502 407");
    assert_eq!(
        lab.ask(&format!("curl --silent --proxy $(cat /srv/proxy) http://{MIRROR}:8000/; echo $?; {PROXY_SETTINGS}")),
        "7"
    );
    lab.muster("plan --detailed-exitcode").success();

    let up = |keys: &str| {
        lab.describe(&format!("hosts: [admin@a1], {keys}"));
        lab.muster("up --yes")
    };
    let environment = format!(
        "files: {{ /opt/env: {{ pip: [--no-index, '--trusted-host={MIRROR}', '--find-links=http://{MIRROR}:8000/vendor/', tool==2] }} }}"
    );
    up(&format!("packages: [tool], {environment}")).success();
    assert_eq!(lab.ask("/opt/env/bin/python3 -m tool"), "2");

    // The node still knows the port that the package has asked for.
    lab.ask("systemctl restart muster-agent");
    wait_for("the agent", PATIENCE, || (lab.muster("exec web-1 -- true").code == 0).then_some(()));
    use_source(&lab, "a1", &format!("http://{MIRROR}:8000/moved"));
    let failed = up("packages: [tool, late]");
    assert!(failed.code != 0 && !failed.to_string().contains("route 10.92.0.1:8001"), "{failed}");
    assert_says(&up("packages: [tool, late]").success(), &["route 10.92.0.1:8001"]);

    use_source(&lab, "a1", "http://localhost:8002");
    lab.describe("hosts: [admin@a1], packages: [other]");
    let plan = lab.muster("plan").success();
    assert_says(&plan, &["localhost:8002", "loopback"]);
    assert!(!plan.to_string().contains("route localhost"), "{plan}");
}

#[test]
#[ignore = "soak applications"]
fn the_slurm_file_of_the_readme_works() {
    let (lab, _mirror) = with_packages(3, &crate::systems::SLURM.replace(',', " "));
    let readme = include_str!("../../../../../README.md");
    let file = &muster_testkit::guide::blocks(readme)[0].text;
    lab.sandbox.write("cluster.yaml", &file.replace("[n1]", "[admin@a1]").replace("\"n[", "\"admin@a["));
    assert_eq!(lab.ask("dpkg --list | grep -i slurm"), "");

    let up = lab.sandbox.start(&["up", "--yes"]).wait_within(std::time::Duration::from_mins(20)).success();
    assert_says(&up, &["route 10.92.0.1:8000"]);
    assert_eq!(lab.ask("cd /home/student; runuser -u student -- srun --nodes=2 --mem=50 hostname | sort"), "a2 a3");
    for host in ["a1", "a2", "a3"] {
        assert_eq!(lab.hosts.run(host, &format!("{PROXY_SETTINGS}; apt-config dump | grep -i proxy; true")), "");
    }
}
