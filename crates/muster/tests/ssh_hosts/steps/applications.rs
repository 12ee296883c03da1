//! Commands that follow changes, files that are written once, and the environment of a project's user.

use muster_testkit::{Package, wait_for};

use super::{Software, VENDOR};
use crate::lab::{Lab, PATIENCE, assert_says};

const NGINX: &str = "units: { nginx: { files: [/etc/nginx] } }";
const SITE: &str = "site: { test: test -L /etc/nginx/sites-enabled/wiki, undo: rm /etc/nginx/sites-enabled/wiki, \
    command: ln -s ../sites-available/wiki /etc/nginx/sites-enabled";
const APP: &str = r#"files:
  /srv/app/version: "{{ vars.version }}"
  /etc/systemd/system/app.service: "[Service]\nExecStartPre=sh -c 'echo start >>/srv/log'\nExecStart=sleep infinity\n"
vars: { version: {} }
reload: [{ name: migrate, files: [/srv/app/version], command: echo migrate >>/srv/log }]
units: { app: { files: [/srv/app] } }"#;

#[test]
#[ignore = "soak long"]
fn a_command_and_its_undo_restart_the_unit_that_watches_their_folder() {
    let lab = Lab::used(1);
    lab.ask("echo 'server { listen 8081; return 200; }' >/etc/nginx/sites-available/wiki");
    let up = |more: &str| {
        lab.up_with(&format!("{NGINX}, ensure: {{ other: {{ test: test -e /srv/a, command: touch /srv/a }}, {more} }}"))
    };
    up("").success();
    let process = "systemctl show --value --property=MainPID nginx";
    let first = lab.ask(&format!("rm /srv/a; {process}"));
    assert_says(&up("").success(), &["nginx.service", "changes a watched path"]);
    assert_eq!(lab.ask(process), first, "a command elsewhere restarts nothing");

    for order in ["", ", after: nginx"] {
        up(&format!("{SITE}{order} }}")).success();
        lab.wait_for_sites(":8081");
        up("").success();
        lab.wait_for_sites("");
    }
}

#[test]
fn commands_precede_the_unit_and_a_migration_does_not_run_when_it_leaves() {
    let lab = Lab::used(1);
    lab.sandbox.write("recipes/app/recipe.yaml", APP);
    let up = |version: u8| {
        lab.up_with(&format!(
            "recipe: app, vars: {{ version: {version} }}, \
             ensure: {{ db: {{ before: app, test: test -e /srv/db, command: 'touch /srv/db; echo db >>/srv/log' }} }}, \
             files: {{ /srv/db: {{ owner: nobody }}, /srv/key: {{ content: '{version}', once: true }}, \
                       /srv/new: {{ lines: [a], create: true }} }}, \
             reload: [{{ name: warm, files: [/srv/app], after: app, command: echo warm >>/srv/log, on_remove: skip }}]"
        ))
    };
    up(1).success();
    assert_eq!(lab.ask("cat /srv/log /srv/new; stat -c %U /srv/db; rm /srv/log"), "migrate db start warm a nobody");
    up(2).success();
    assert_eq!(lab.ask("cat /srv/log /srv/key; rm /srv/log; echo own >/srv/key"), "migrate start warm 1");
    lab.muster("plan --detailed-exitcode").success();

    lab.up_with("").success();
    assert_eq!(lab.ask("cat /srv/log /srv/key; ls /srv/new"), "own");
}

#[test]
#[ignore = "soak software"]
fn pip_runs_as_the_owner_of_its_folder() {
    let lab = Lab::used(1);
    lab.publish_software();
    let up = |version: u8| {
        lab.up_with(&format!(
            "users: {{ app: {{}} }}, files: {{ /srv/app: {{ folder: true, owner: app }}, \
             /srv/app/env: {{ pip: [--no-index, --find-links={VENDOR}, tool=={version}] }} }}"
        ))
    };
    let state = "cd /srv/app; runuser -u app -- env/bin/python -m tool; find . ! -user app; ls env/lib/*/*/helper.py";
    up(1).success();
    up(2).success();
    assert_eq!(lab.ask(state), "2");

    lab.ask("rm /srv/app/env/lib/*/*/tool.py");
    up(2).success();
    assert_eq!(lab.ask(state), "2");
    lab.muster("plan --detailed-exitcode").success();
}

#[test]
fn a_plan_calls_a_removal_by_its_name_and_does_not_ask_about_an_edited_line() {
    let lab = Lab::used(1);
    let lines = |path: &str, line: &str| format!("{path}: {{ create: true, lines: ['{line}'] }}");
    let files =
        |alias, denied| format!("files: {{ {}, {} }}", lines("/etc/aliases", alias), lines("/etc/hosts.deny", denied));
    lab.up_with(&files("root: ada", "ALL: 192.0.2.1")).success();
    let plan = |keys: &str| {
        lab.describe_used(&format!("hosts: [a1], {keys}"));
        lab.muster("plan").success()
    };

    assert!(!plan(&files("root: ben", "ALL: 192.0.2.1")).to_string().contains("opens access"));
    assert_says(&plan(&files("root: ada", "ALL: 192.0.2.2")), &["opens access"]);
    assert_says(&plan("packages: [{ name: unzip, absent: true }]"), &["remove package unzip"]);
}

#[test]
fn progress_names_the_installation_while_an_earlier_file_awaits_its_validator() {
    let lab = Lab::used(1);
    let script = "until [ -e /go ]; do sleep 0.1; done";
    let files = [("/usr/bin/checker", "#!/bin/sh\n")];
    lab.hosts.repository().add("slow", &Package { script, files: &files, ..Package::default() });
    lab.describe_used("hosts: [a1], packages: [slow], files: { /a: a, /srv/b: { content: b, validate: checker } }");
    let up = lab.sandbox.start(&["up", "--yes"]);
    wait_for("the name of the step", PATIENCE, || up.stderr().lines().find(|line| line.contains("  step ")).map(drop));
    lab.ask("touch /go");
    let shown = up.wait().success().stderr;
    assert!(shown.lines().any(|line| line.contains("  step ") && line.contains(": packages")), "{shown}");
}
