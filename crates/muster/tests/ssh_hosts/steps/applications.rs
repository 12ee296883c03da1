//! Commands that follow changes, files that are written once, and the environment of a project's user.

use super::{Software, VENDOR};
use crate::lab::{Lab, assert_says};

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
