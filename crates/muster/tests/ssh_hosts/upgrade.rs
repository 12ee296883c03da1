//! `up` and the controller upgrade the agents that an older program has installed.

use std::path::PathBuf;

use muster_testkit::{Output, SshHosts, install_older, wait_for};
use tempfile::TempDir;

use crate::lab::{Lab, PATIENCE, TRACES, assert_says};

const RELEASE: &str = env!("CARGO_PKG_VERSION");
const BOB: &str = "users: { bob: { ssh_authorized_keys: [ssh-rsa BOB] } }";
const HAS_ACCESS: &str = "grep -q BOB ~bob/.ssh/authorized_keys";
/// Makes each new agent look as if it had crashed at its first start.
const CRASH_NEW_AGENTS: &str =
    "mkdir /etc/systemd/system/muster-agent.service.d && cd /etc/systemd/system/muster-agent.service.d
    printf '[Service]\\nExecStartPre=-/bin/sh -c \"echo it crashed >/var/lib/muster/upgrade/started\"\\n' >crash.conf
    systemctl daemon-reload";

/// A cluster that the older program has created.
struct Older {
    lab: Lab,
    program: PathBuf,
    _folder: TempDir,
}

impl Older {
    fn create(hosts: u8, group: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let program = install_older(&crate::program(), folder.path());
        let older = Self { lab: Lab::on(SshHosts::used(hosts, &program)), program, _folder: folder };
        older.lab.describe_used(group);
        older.run("ca create lab").success();
        older.run("up").success();
        older
    }

    fn run(&self, line: &str) -> Output {
        let words: Vec<&str> = [self.program.to_str().unwrap()].into_iter().chain(line.split(' ')).collect();
        self.lab.run(&words)
    }

    /// For each node, whether its agent and the installed program are of this release.
    fn upgraded(&self) -> Vec<bool> {
        let status = self.lab.muster("status --json").json();
        let nodes = status["nodes"].as_array().unwrap().iter().zip(1..);
        let is_upgraded = |(node, number): (&serde_json::Value, u8)| {
            let installed = self.lab.hosts.run(&format!("a{number}"), "/usr/local/lib/muster/muster --version");
            assert!(installed.contains(node["agent"].as_str().unwrap()), "{installed} {node}");
            node["agent"] == RELEASE
        };
        nodes.map(is_upgraded).collect()
    }

    fn has_access(&self, host: &str) -> bool {
        self.lab.hosts.host(host).console(HAS_ACCESS).code == 0
    }
}

#[test]
fn one_up_upgrades_the_agents_applies_an_edit_and_restarts_nothing_else() {
    const HISTORY: &str = "cat /proc/sys/kernel/random/boot_id /srv/runs; pgrep -xf 'sleep 900'";
    let group = "hosts: [a1, a2], health: { ports: [22] }, certificates: { web: { ca: lab, path: /etc/web } }, \
                 cloud_init: { runcmd: ['echo run >>/srv/runs; sleep 900 >/dev/null 2>&1 &'] }";
    let older = Older::create(2, &format!("{group}, {BOB}"));
    let lab = &older.lab;
    let history = || ["a1", "a2"].map(|host| lab.hosts.run(host, HISTORY));
    let before = history();

    assert_says(&lab.muster("status").success(), &["web-2  ready", "`muster up` upgrades them"]);
    lab.describe_used(&format!("{group}, files: {{ /etc/new: x }}"));
    let plan = lab.muster("plan").success();
    assert_says(&plan, &["upgrade agent on web-[1-2]", "only the agent restarts", "/etc/new"]);
    assert_eq!(older.upgraded(), [false, false]);

    assert_eq!(lab.muster("up --json").success().json()["counts"]["failed"], 0);
    assert_eq!(older.upgraded(), [true, true]);
    assert_eq!(history(), before);
    assert!(!older.has_access("a1") && !older.has_access("a2"));
    lab.hosts.run(
        "a2",
        "test -e /etc/new && test ! -e /var/lib/muster/upgrade && test ! -e /usr/local/lib/muster/muster.former",
    );
    lab.muster("plan --detailed-exitcode").success();

    // The older program neither gives orders, nor replaces an agent that it finds stopped.
    assert_ne!(older.run("up --yes").code, 0);
    lab.hosts.run("a1", "systemctl stop muster-agent");
    assert_ne!(older.run("node start web-1 --yes").code, 0);
    lab.hosts.run("a1", "systemctl start muster-agent");
    wait_for("the agent", PATIENCE, || (lab.muster("exec web-1 -- true").code == 0).then_some(()));
    assert_eq!(older.upgraded(), [true, true]);
}

#[test]
#[ignore = "soak long"]
fn a_failed_upgrade_restores_the_agent_stops_the_run_and_names_the_remaining_access() {
    let older = Older::create(2, &format!("hosts: [a1, a2], on_failure: replace, {BOB}"));
    let lab = &older.lab;
    lab.hosts.run("a1", CRASH_NEW_AGENTS);
    lab.describe_used("hosts: [a1, a2], on_failure: replace");

    let failed = lab.muster("up --yes").exits(1);
    assert_says(&failed, &["runs again: it crashed", "the removed access of bob remains on web-[1-2]"]);
    assert_eq!(older.upgraded(), [false, false]);
    assert_says(&lab.muster("status"), &["its upgrade has not succeeded"]);

    let limited = lab.muster("up --yes --limit !web-1");
    assert_ne!(limited.code, 0, "{limited}");
    assert_says(&limited, &["the removed access of bob remains on web-1"]);
    assert_eq!(older.upgraded(), [false, true]);
    assert!(older.has_access("a1") && !older.has_access("a2"));

    // Healing would start this agent.
    lab.hosts.run("a1", "systemctl stop muster-agent");
    lab.hosts.run("a2", "systemctl stop muster-agent");
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    let is_running = |host| lab.hosts.host(host).console("systemctl is-active muster-agent").code == 0;
    wait_for("the repair of the upgraded node", PATIENCE, || is_running("a2").then_some(()));
    controller.kill();
    assert!(!is_running("a1"));

    lab.hosts.run(
        "a1",
        "rm -r /etc/systemd/system/muster-agent.service.d; systemctl daemon-reload; systemctl start muster-agent",
    );
    lab.muster("up --yes").success();
    assert_eq!(older.upgraded(), [true, true]);
    assert!(!older.has_access("a1"));
}

#[test]
#[ignore = "soak bootstrap"]
fn a_controller_upgrades_a_returning_host_and_then_ends_the_removed_access() {
    let older = Older::create(2, &format!("hosts: [a1, a2], {BOB}"));
    let (lab, first) = (&older.lab, older.lab.hosts.host("a1"));
    first.cut_power();
    lab.describe_used("hosts: [a1, a2]");
    assert_ne!(lab.muster("up --yes").code, 0);
    assert!(!older.has_access("a2"));

    first.power_on();
    assert!(older.has_access("a1"));
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    wait_for("the end of the access", PATIENCE, || (!older.has_access("a1")).then_some(()));
    controller.kill();
    assert_eq!(older.upgraded(), [true, true]);
}

#[test]
#[ignore = "soak bootstrap"]
fn a_controller_does_not_upgrade_a_host_that_a_limit_has_left_out() {
    let older = Older::create(3, "hosts: [a1, a2, a3]");
    let (lab, last) = (&older.lab, older.lab.hosts.host("a3"));
    last.cut_power();
    lab.describe_used("hosts: [a1, a2, a3], files: { /etc/new: x }");
    assert_ne!(lab.muster("up --yes --limit !web-1").code, 0);

    last.power_on();
    let controller = lab.sandbox.start(&["serve", "--listen", "127.0.0.1:0"]);
    wait_for("the missed edit", PATIENCE, || lab.try_on("a3", "test -e /etc/new").then_some(()));
    controller.kill();
    assert_eq!(older.upgraded(), [false, true, true]);
}

#[test]
#[ignore = "soak long"]
fn a_copy_of_the_former_agent_that_does_not_fit_is_removed() {
    const FOLDER: &str = "/var/lib/muster/upgrade";
    let older = Older::create(1, "hosts: [a1]");
    let lab = &older.lab;
    // Beside a controller, the former agent is copied instead of linked.
    lab.hosts.run("a1", "touch /etc/systemd/system/muster-controller.service");
    lab.hosts.run("a1", &format!("mkdir -p {FOLDER} && mount -t tmpfs -o size=1m small {FOLDER}"));

    assert_says(&lab.muster("up").exits(1), &["No space left on device"]);
    assert_eq!(lab.hosts.run("a1", &format!("find {FOLDER} -type f")), "");

    lab.hosts.run("a1", &format!("umount {FOLDER}"));
    lab.muster("up").success();
    assert_eq!(older.upgraded(), [true]);
}

#[test]
#[ignore = "soak long"]
fn a_stopped_agent_is_kept_for_the_case_that_the_new_one_fails() {
    let older = Older::create(1, "hosts: [a1], on_failure: replace");
    older.lab.hosts.run("a1", &format!("systemctl stop muster-agent; {CRASH_NEW_AGENTS}"));

    assert_says(&older.lab.muster("up --yes").exits(1), &["when the node starts", "runs again: it crashed"]);
    assert_eq!(older.upgraded(), [false]);
}

#[test]
#[ignore = "soak long"]
fn the_host_of_a_controller_keeps_the_new_program_beside_its_former_agent() {
    let older = Older::create(1, "hosts: [a1]");
    let lab = &older.lab;
    lab.hosts.run("a1", &format!("touch /etc/systemd/system/muster-controller.service; {CRASH_NEW_AGENTS}"));
    assert_says(&lab.muster("up").exits(1), &["runs again: it crashed"]);
    assert!(lab.hosts.run("a1", "/usr/local/lib/muster/muster --version").contains(RELEASE));

    lab.hosts.run("a1", "rm -r /etc/systemd/system/muster-agent.service.d; systemctl daemon-reload");
    lab.muster("up").success();
    assert_eq!(older.upgraded(), [true]);
}

#[test]
#[ignore = "soak long"]
fn down_works_before_the_upgrade() {
    let older = Older::create(1, "hosts: [a1], files: { /etc/new: x }");
    older.lab.muster("down --yes").success();
    assert_eq!(older.lab.hosts.run("a1", &format!("ls /etc/new 2>/dev/null; {TRACES}")), "");
}

#[test]
#[ignore = "soak long"]
fn a_service_keeps_running_through_the_upgrade() {
    let folder = tempfile::tempdir().unwrap();
    let program = install_older(&crate::program(), folder.path());
    let lab = Lab::on(SshHosts::with_program(3, &program));
    lab.describe_with("services: { clock: { command: sleep 901 } }", "", "hosts: [a1, a2, a3]");
    lab.run(&[program.to_str().unwrap(), "up"]).success();

    assert_says(&lab.muster("up").exits(64), &["service clock: for the upgrade of the agent", "interrupts work"]);
    let upgrade = lab.muster("up --yes").success();
    assert_says(&upgrade, &["service clock stops on", "and starts on another node"]);
    let status = lab.muster("status --json").success().json();
    assert!(status["nodes"].as_array().unwrap().iter().all(|node| node["agent"] == RELEASE), "{status:#}");
    let running = ["a1", "a2", "a3"].into_iter().filter(|host| lab.try_on(host, "pgrep -xf 'sleep 901'"));
    assert_eq!(running.count(), 1);
}
