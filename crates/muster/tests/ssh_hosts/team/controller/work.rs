//! Daily work through a controller that is reached by SSH.

use std::net::Ipv4Addr;

use muster_testkit::{Running, wait_for};

use super::site::{CONTROLLER_KEYS, Site};
use crate::lab::{PATIENCE, assert_says};

#[test]
#[ignore = "soak team"]
fn hosts_are_added_with_the_access_that_a_person_has() {
    let site = Site::new(2);
    let (ann, bob) = (site.without_account("ann"), site.person("bob"));
    site.admit(&ann, "a1", "sudo");
    ann.describe("hosts: [n1]");
    ann.types("muster up; muster state move ssh://n1").success();
    bob.types("muster context add lab --server ssh://n1").success();

    bob.describe("hosts: [n1, n2]");
    assert_says(&bob.runs("muster plan").success(), &["The controller cannot log in to n2"]);
    assert_eq!(site.hosts.run("a2", CONTROLLER_KEYS), "0\n");
    // Without the password for `sudo`, the host is not added, and loses the key again.
    assert_ne!(bob.runs("muster up").code, 0);
    assert_says(&bob.types("muster up").success(), &["Password for sudo on n2", "2 of 2 ready"]);
    assert_eq!(site.hosts.run("a2", CONTROLLER_KEYS), "1\n");

    ann.describe("hosts: [n1, n2], files: { /etc/motd: ann }");
    ann.runs("muster up").success();
    assert_eq!(site.hosts.run("a2", "cat /etc/motd").trim(), "ann");

    // On Ann's laptop, the name now leads to another machine.
    let settings = fs_err::read_to_string(ann.ssh_config()).unwrap();
    fs_err::write(ann.ssh_config(), settings.replace("10.91.0.12", "10.91.0.11")).unwrap();
    assert_says(&ann.runs("muster up").success(), &["another machine for you"]);

    let second = site.hosts.host("a2");
    second.set_address(Ipv4Addr::new(10, 91, 0, 42));
    let settings = fs_err::read_to_string(bob.ssh_config()).unwrap();
    fs_err::write(bob.ssh_config(), settings.replace("10.91.0.12", "10.91.0.42")).unwrap();
    bob.describe("hosts: [n1, n2], files: { /etc/motd: ann }");
    bob.types("muster up; muster status").success();

    second.reinstall();
    second.accept_host_key();
    site.admit(&bob, "a2", "sudo");
    bob.types("muster up --allow-destroy=1; muster status").success();
    assert_eq!(site.hosts.run("a2", "cat /etc/motd").trim(), "ann");
}

#[test]
#[ignore = "soak team"]
fn commands_work_through_ssh_and_keep_the_way_to_the_controller() {
    let python = muster_testkit::python(env!("CARGO_TARGET_TMPDIR"), "ansible-1", &["ansible-core==2.19.15"]);
    let site = Site::new(1);
    let (ann, bob) = (site.person("ann"), site.without_account("bob"));
    let users = format!("users: {{ ann: {{ ssh_authorized_keys: ['{}'] }} }}", ann.public_key());
    ann.describe(&format!("hosts: [n1], {users}"));
    ann.types("muster up; muster state move ssh://n1").success();

    ann.runs("echo carried >note; muster copy note node-1:/tmp/note").success();
    assert_eq!(ann.runs("echo typed | muster exec node-1 -- cat /tmp/note -").success().stdout, "carried\ntyped\n");
    ann.laptop.write("site.yml", "- hosts: all\n  tasks: [{ copy: { dest: /tmp/played, content: played } }]\n");
    ann.laptop
        .write("bin/ansible-playbook", &format!("#!/bin/sh\nexec {} -m ansible playbook \"$@\"\n", python.display()));
    ann.runs("chmod +x bin/*; LC_ALL=C.UTF-8 PATH=$PWD/bin:$PATH muster play '*' site.yml").success();
    assert_eq!(site.hosts.run("a1", "cat /tmp/played"), "played");
    // At a terminal, the backup is encrypted after a question.
    let verify = "muster --context local state verify now.muster-backup";
    ann.types("muster state backup now.muster-backup").success();
    assert_says(&ann.runs(verify), &["is encrypted"]);
    ann.runs(&format!("{verify} --key-file ${{XDG_CONFIG_HOME:-~/.config}}/muster/backup.key")).success();

    let web = ann.starts("exec muster open --no-browser 1>&2");
    assert_eq!(
        ask_as_browser(&web, |line| serde_json::from_str(&ann.runs(line).success().stdout).unwrap())["caller"],
        "ann"
    );
    web.kill();

    // Two people share an account.
    site.authorize(&bob, "a1", "admin");
    site.authorize(&ann, "a1", "admin");
    for person in [&bob, &ann] {
        person.runs("muster context add shared --server ssh://admin@n1 --operator $MUSTER_AUTHOR-2").success();
    }
    assert_says(&bob.runs("muster exec node-1 -- true; muster audit").success(), &["bob-2: exec node-1"]);
    assert_says(&bob.ssh("admin@n1", "muster status").exits(77), &["share the account admin"]);

    // Only the cluster file still lists Ann's key.
    site.hosts.run("a1", "sed -i '1{/ann@laptop/d}' ~ann/.ssh/authorized_keys");
    ann.runs("muster context use lab; muster up").success();
    ann.describe("hosts: [n1], users: { ann: {} }");
    assert_says(&ann.runs("muster up --yes"), &["Muster logs in as ann"]);
    ann.describe(&format!("hosts: [n1], {users}"));
    ann.types("muster down").success();
    ann.runs("muster ls").success();
}

/// Signs in with the link that `muster open` prints, and returns the health of the controller.
fn ask_as_browser(web: &Running, run: impl Fn(&str) -> serde_json::Value) -> serde_json::Value {
    let link = wait_for("the link", PATIENCE, || {
        web.stderr().split_whitespace().find(|word| word.starts_with("http://")).map(str::to_owned)
    });
    let (server, code) = (link.split("/#").next().unwrap(), link.rsplit("code=").next().unwrap());
    let session = run(&format!("curl -fsS -X POST -H 'Authorization: Bearer {code}' {server}/api/v1/session"));
    run(&format!("curl -fsS -H 'Authorization: Bearer {}' {server}/api/v1/health", session["token"].as_str().unwrap()))
}

#[test]
#[ignore = "soak team"]
fn status_logs_in_to_no_host_whose_agent_answers_and_explain_does() {
    let site = Site::new(2);
    let ann = site.person("ann");
    ann.describe("hosts: [n1, n2]");
    ann.types("muster up; muster state move ssh://n1").success();
    site.hosts.run("a2", "sed -i /muster-controller@/d /home/*/.ssh/authorized_keys");

    let status = ann.runs("muster status --json").success().json();
    assert!(status["nodes"][1]["reason"].as_str().unwrap_or_default().is_empty(), "{status}");
    assert_says(&ann.runs("muster explain node-2"), &["it is ready, but", "n2"]);
}
