//! Moves the state to a host and back, also with kills, hosts that are off, and hosts that the controller cannot reach.

use std::time::Duration;

use muster_testkit::wait_for;

use super::site::{CONTROLLER_KEYS, CONTROLLER_TRACES, Person, Site};
use crate::lab::{PATIENCE, assert_says};

/// Without a terminal.
fn state_move(person: &Person, arguments: &str) -> String {
    format!("MUSTER_SUDO_PASSWORD={} exec muster state move {arguments} --yes", person.password())
}

fn assert_no_controller(site: &Site) {
    assert_eq!(site.hosts.run("a1", CONTROLLER_TRACES), "");
    assert_eq!(["a1", "a2"].map(|host| site.hosts.run(host, CONTROLLER_KEYS)), ["0\n", "0\n"]);
}

#[test]
#[ignore = "soak long"]
fn the_state_moves_to_a_host_and_back() {
    let site = Site::new(2);
    let (ann, eve) = (site.person("ann"), site.without_account("eve"));
    site.admit(&eve, "a1", "users");
    ann.describe("hosts: [n1, n2], files: { /etc/motd: one }");
    ann.types("muster up").success();
    ann.runs("cp -a $XDG_STATE_HOME ../copy").success();
    let with_copy = "XDG_STATE_HOME=$PWD/../copy muster --context local exec node-2 -- true";
    ann.runs(with_copy).success();

    let plan = ann.runs(&state_move(&ann, "ssh://n1 --dry-run")).success();
    assert_says(&plan, &["Root on n1", "an SSH key of its own", "Healing begins"]);
    assert_no_controller(&site);

    let moved = ann.runs(&state_move(&ann, "ssh://n1 --json")).success().json();
    let (backup, key) = (moved["backup"].as_str().unwrap(), moved["key_file"].as_str().unwrap());
    assert!(!ann.laptop.state().join("muster.db").exists());
    assert_says(
        &ann.runs(&format!("muster --context local state verify {backup} --key-file {key}")).success(),
        &["lab"],
    );
    assert_ne!(ann.runs(with_copy).code, 0);
    ann.ssh("n2", "true").success();
    let private_key = fs_err::read_to_string(ann.laptop.root().join("key")).unwrap();
    site.hosts.run("a1", &format!("! grep -rqF '{}' /root", private_key.lines().nth(4).unwrap()));

    ann.describe("hosts: [n1, n2], files: { /etc/motd: two }");
    ann.runs("muster up; muster exec node-1 -- true").success();
    assert_eq!(site.hosts.run("a2", "cat /etc/motd").trim(), "two");
    assert_says(&ann.runs("muster audit").success(), &["ann: exec node-1"]);

    assert_says(&eve.runs("muster context add lab --server ssh://n1").exits(77), &["operator add eve --account eve"]);
    eve.ssh("n1", "muster status").exits(77);
    ann.runs("muster operator add eve --account eve --role read").success();
    eve.ssh("n1", "muster status").success();
    eve.runs("muster context add lab --server ssh://n1; muster status").success();
    eve.runs("muster exec node-1 -- true").exits(77);
    eve.runs("MUSTER_OPERATOR=ann muster status").exits(77);

    ann.runs("muster task submit -- true").success();
    assert_says(&ann.runs(&state_move(&ann, "sqlite")).success(), &["lose their access: ann, eve"]);
    assert_eq!(ann.runs("muster state backup --json back").success().json()["has_queue"], true);
    assert_no_controller(&site);
    ann.runs("muster status; muster plan --detailed-exitcode").success();
    assert_says(&ann.runs("muster history").success(), &["ann"]);
}

#[test]
#[ignore = "soak team"]
fn a_move_continues_or_is_taken_back_after_a_kill() {
    let site = Site::new(2);
    let ann = site.person("ann");
    ann.describe("hosts: [n1, n2]");
    ann.types("muster up").success();
    let processes = || site.hosts.run("a2", "systemctl show -P MainPID muster-agent");
    let before = processes();
    let kill_at = |arguments: &str, sign: &dyn Fn(&str) -> bool| {
        let running = ann.starts(&state_move(&ann, arguments));
        while !sign(&running.stderr()) {
            assert!(running.is_running(), "{}", running.stderr());
            std::thread::sleep(Duration::from_millis(2));
        }
        running.kill();
    };
    let state = ann.laptop.state();
    let journal = |stage: &str| fs_err::read_to_string(state.join("move.json")).is_ok_and(|text| text.contains(stage));

    kill_at("ssh://n1", &|_| state.join("moving.muster-backup").exists());
    assert_says(&ann.runs("muster up").exits(5), &["is being moved"]);
    ann.runs(&state_move(&ann, "sqlite")).success();
    assert_no_controller(&site);
    ann.runs("muster up").success();

    kill_at("ssh://n1", &|text| text.contains("Copying the program"));
    kill_at("ssh://n1", &|_| state.join("moving.muster-backup").exists());
    kill_at("ssh://n1", &|_| journal("committed"));
    kill_at("ssh://n1", &|text| text.contains("Starting the controller"));
    kill_at("ssh://n1", &|text| text.contains("Replacing the keys"));
    // The host finishes the step of a killed command.
    wait_for("the move", PATIENCE, || (ann.runs(&state_move(&ann, "ssh://n1")).code == 0).then_some(()));
    ann.runs("muster status; muster up").success();
    assert_eq!(site.hosts.run("a2", CONTROLLER_KEYS), "1\n");

    kill_at("sqlite", &|_| state.join("moving.muster-backup").exists());
    kill_at("sqlite", &|_| journal("committed"));
    kill_at("sqlite", &|text| text.contains("Replacing the keys"));
    ann.runs(&state_move(&ann, "sqlite")).success();
    assert_no_controller(&site);
    ann.runs("muster status; muster plan --detailed-exitcode").success();
    assert_eq!(processes(), before);
}

#[test]
#[ignore = "soak team"]
fn keys_are_replaced_only_when_the_controller_has_reached_all_nodes() {
    let site = Site::new(2);
    let ann = site.person("ann");
    ann.describe("hosts: [n1, n2]");
    ann.types("muster up").success();
    ann.laptop.write("sandbox.yaml", "cluster: sandbox\ngroups: { web: { count: 1 } }\n");
    ann.runs("muster up sandbox.yaml; cp -a $XDG_STATE_HOME ../copy").success();
    let with_copy = "XDG_STATE_HOME=$PWD/../copy muster --context local exec lab:node-1 -- true";
    // Each repair by the controller raises the generation. A node compares that only after it has accepted the key.
    let accepts_keys_of_copy = || {
        let output = ann.runs(with_copy);
        output.code == 0 || output.stderr.contains("which this node has already accepted")
    };

    let block = "add table inet test; add chain inet test in { type filter hook input priority 0; }; \
                 add rule inet test in ip saddr 10.91.0.11 tcp dport 22 drop";
    site.hosts.run("a2", &format!("nft '{block}'"));
    assert_says(&ann.runs(&state_move(&ann, "ssh://n1")).exits(69), &["nothing was moved", "lab:node-2"]);
    assert_eq!(site.hosts.run("a1", CONTROLLER_TRACES), "");
    ann.runs("muster status").success();

    site.hosts.run("a2", "sync");
    site.hosts.host("a2").cut_power();
    let moved = ann.runs(&state_move(&ann, "ssh://n1")).exits(3);
    assert_says(&moved, &["the keys were not replaced", "finds them: sandbox"]);
    assert!(accepts_keys_of_copy());
    site.hosts.host("a2").power_on();
    ann.runs(&state_move(&ann, "ssh://n1")).success();
    assert!(!accepts_keys_of_copy());

    let names = |command: &str| ann.runs(command).success().json()["clusters"].as_array().unwrap().len();
    assert_eq!((names("muster ls --json"), names("muster --context local ls --json")), (1, 1));
    wait_for("the healing of the node", PATIENCE, || (ann.runs("muster status").code == 0).then_some(()));
    ann.runs("muster --context local down sandbox --yes").success();
}
