//! Daily work with hosts: the password, differences of files, updates of agents, and systems without GNU tools.

use muster_testkit::{Sandbox, SshHosts, guide};

use crate::lab::{Lab, PATIENCE, TRACES, assert_says};

#[test]
fn the_password_is_asked_once_and_is_neither_shown_nor_stored() {
    let lab = Lab::new(2);
    lab.describe("hosts: ['asked@a[1-2]']");
    let password = lab.hosts.password();
    let prompts = |command: &str| {
        let program = lab.sandbox.program().to_str().unwrap();
        let shown = lab.run(&["python3", "-c", include_str!("terminal.py"), password, program, command, "--yes"]);
        assert!(!shown.stdout.contains(password), "{shown}");
        shown.success().stdout.matches("Password for sudo").count()
    };
    assert_says(&lab.muster("up").exits(1), &["`sudo` requires a password", "sudo_password"]);
    assert_eq!([prompts("up"), prompts("up"), prompts("status")], [1, 0, 0]);
    lab.run(&["grep", "-r", password, lab.sandbox.root().to_str().unwrap()]).exits(1);
    let mut controller = lab.sandbox.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0"]);
    controller.wait_line(PATIENCE, |_| true).unwrap();
    assert_eq!(prompts("down"), 1);
    controller.kill();
}

#[test]
fn a_plan_shows_the_changes_against_the_files_on_the_hosts() {
    let lab = Lab::new(2);
    lab.hosts.run("a1", "echo 'password = old-word' >/etc/app.conf");
    lab.describe(
        r#"hosts: [a1], files: { /etc/app.conf: "password = new-word\nPasswordAuthentication no\n", /etc/api-token: new-word }"#,
    );
    let plan = lab.muster("plan --diff").success();
    assert_says(&plan, &["-password = <secret>\n+password = <secret>\n+PasswordAuthentication no\n"]);
    assert!(!plan.says("old-word") && !plan.says("new-word"), "{plan}");

    lab.hosts.run("a1", "echo old >/etc/lab; echo old key >/etc/key; chmod 600 /etc/key");
    lab.describe(
        r#"hosts: [a1, a2], files: { /etc/lab: "new\n", /etc/key: new key, /etc/own: "at {{ node.address }}\n" }"#,
    );
    let plan = lab.muster("plan --diff").success();
    let expected = [
        "/etc/lab on web-1: changed\n@@ -1 +1 @@\n-old\n+new\n",
        "/etc/lab on web-2: new, mode 0644\n",
        "/etc/key on web-1: changed; not shown",
        "/etc/own on web-[1-2]: new, mode 0644\n@@ -0,0 +1 @@\n+at <known later>\n",
    ];
    assert_says(&plan, &expected);
    assert_eq!(lab.hosts.run("a1", "cat /etc/lab"), "old\n");
    lab.muster("up").success();
    lab.hosts.run("a2", "echo edited >/etc/own");
    let diff = "@@ -1 +1 @@\n-edited\n+at 10.91.0.12\n";
    let expected = serde_json::json!([{ "nodes": ["web-2"], "path": "/etc/own", "summary": "changed", "diff": diff }]);
    assert_eq!(lab.muster("plan --diff --json").success().json()["files"], expected);
    lab.muster("down --yes --keep-files").success();
    assert_eq!(lab.hosts.run("a1", "cat /etc/lab"), "new\n");
}

#[test]
fn adding_a_host_needs_no_login_to_the_others() {
    let lab = Lab::new(2);
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    lab.hosts.run("a1", "echo 'echo >>/srv/logins' >/etc/ssh/sshrc");
    lab.describe("hosts: [a1, a2]");
    lab.muster("up").success();
    lab.muster("exec web-1 -- test ! -e /srv/logins").success();
    lab.hosts.run("a1", "test -e /srv/logins");

    // Another account in the file applies to a host that is a node already.
    lab.hosts.run("a1", "usermod -s /usr/sbin/nologin root");
    lab.describe("hosts: [admin@a1, a2]");
    lab.muster("up").success();
    lab.muster("down --yes").success();
}

#[test]
#[ignore = "soak long"]
fn a_host_with_only_busybox_gets_files_users_and_commands() {
    let lab = Lab::on(SshHosts::new(1, 0));
    let script = "echo old >/etc/motd; rm -f /usr/sbin/useradd /usr/sbin/groupadd /usr/bin/openssl /usr/bin/apt-get \
                  /var/lib/dpkg/status; /usr/bin/busybox --install -s /usr/local/bin; ln -sf /usr/bin/busybox /bin/sh";
    lab.hosts.run("a1", script);
    lab.describe(
        "hosts: [a1], files: { /etc/motd: new }, \
         cloud_init: { hostname: other, users: [{ name: student }], runcmd: ['id -un student >/srv/made'] }",
    );
    assert_says(&lab.muster("plan --diff").success(), &["-old"]);
    lab.muster("up").success();
    assert_eq!(lab.hosts.run("a1", "hostname; cat /srv/made /etc/motd"), "a1\nstudent\nnew");
    assert_says(&lab.muster("down --yes").success(), &["remaining on a1: users student"]);
    assert_eq!(lab.hosts.run("a1", &format!("cat /etc/motd; {TRACES}")), "old\n");
}

#[test]
#[ignore = "soak long"]
fn a_host_has_one_worker_after_a_restart_of_its_agent_and_none_after_down() {
    let hosts = SshHosts::with_program(1, &crate::program());
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program()).with_variable("SSH_CONFIG", hosts.config().display().to_string());
    guide::run_script(&sandbox, &guide::scripts(&["recipes/site/functions", "ssh_hosts/worker"]));
}

#[test]
fn a_setting_that_sshd_does_not_read_fails_its_node() {
    let lab = Lab::new(1);
    lab.hosts.run("a1", "sed -i /^Include/d /etc/ssh/sshd_config");
    lab.describe("hosts: [a1], cloud_init: { ssh_pwauth: false }");
    assert_says(&lab.muster("up --yes").exits(1), &["sshd does not read /etc/ssh/sshd_config.d/"]);

    lab.hosts.run("a1", "echo 'Include /etc/ssh/sshd_config.d/*.conf' >>/etc/ssh/sshd_config");
    lab.muster("up --yes").success();
    lab.muster("down --yes").success();
}
