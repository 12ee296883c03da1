//! Plain commands and `ensure` on an existing host.

use crate::lab::{Lab, assert_says};

#[test]
fn an_edited_command_asks_and_runs_in_place() {
    let lab = Lab::new(1);
    let describe = |commands: &str| lab.describe_used(&format!("hosts: [a1], cloud_init: {{ runcmd: [{commands}] }}"));
    describe("echo one >>/log, echo last >>/log");
    lab.muster("up --yes").success();

    describe("echo two >>/log, echo last >>/log");
    let refused = lab.muster("up");
    assert_says(&refused, &["run in place", "--yes"]);
    assert_eq!(lab.ask("cat /log"), "one last");
    assert_says(&lab.muster("up --yes").success(), &["echo one >>/log"]);
    assert_eq!(lab.ask("cat /log"), "one last two");

    describe("echo two >>/log, echo last >>/log, useradd carl, mistyped");
    lab.muster("up --yes").exits(1);
    describe("echo two >>/log, echo last >>/log, useradd carl");
    assert_says(&lab.muster("plan"), &["repeat: false"]);
    describe("echo two >>/log, echo last >>/log, { command: useradd carl, repeat: false }");
    let later = lab.muster("up --yes").success();
    assert!(!later.to_string().contains("echo one"), "{later}");
    assert_eq!(lab.ask("cat /log"), "one last two");
}

#[test]
fn a_plan_runs_only_the_test_and_an_unknown_result_runs_no_command() {
    let lab = Lab::new(1);
    let keys = "ensure: { mark: { user: nobody, test: . /tmp/test, command: touch /tmp/mark, undo: rm /tmp/mark } }";
    lab.ask("echo 'test -e /tmp/mark' >/tmp/test");
    lab.up_with(keys).success();
    assert_eq!(lab.ask("stat -c %U /tmp/mark; rm /tmp/mark"), "nobody");
    assert_says(&lab.muster("plan"), &["ensures mark"]);

    lab.ask("echo 'kill $$' >/tmp/test");
    lab.up_with(keys).exits(1);
    assert_eq!(lab.ask("ls /tmp/mark"), "");
}

#[test]
fn groups_from_two_recipes_are_joined_after_a_question() {
    let lab = Lab::new(1);
    lab.recipe("first", "users: { anna: { groups: [adm] } }", &[]);
    lab.recipe("second", "users: { anna: { groups: [mail] } }", &[]);
    lab.up_with("recipe: first").success();
    lab.describe_used("hosts: [a1], recipe: [first, second]");
    assert_says(&lab.muster("up"), &["of all its entries", "--yes"]);
    assert_eq!(lab.ask("id -Gn anna"), "anna adm");
    lab.muster("up --yes").success();
    assert_eq!(lab.ask("id -Gn anna"), "anna adm mail");
}

#[test]
fn a_reboot_ends_after_the_steps_of_the_boot() {
    let lab = Lab::new(1);
    let files = "/run/app: { folder: true, mode: '0700' }, /run/link: { link: app }";
    lab.up_with(&format!("files: {{ {files} }}, cloud_init: {{ bootcmd: [sleep 2] }}")).success();
    lab.ask("rm -r /run/app /run/link");
    lab.muster("node reboot web-1 --yes").success();
    assert_eq!(lab.ask("stat -Lc %a /run/link"), "700");
}

#[test]
fn an_edited_command_runs_in_the_folder_that_the_file_now_gives_it() {
    let lab = Lab::new(1);
    let up = |folder: &str, middle: &str, name: &str| {
        lab.up_with(&format!("cloud_init: {{ runcmd: [mkdir -p /1/in /2/in, cd /{folder}, {middle}, touch {name}] }}"))
    };
    up("1", "ls", "a").success();
    up("2", "ls", "b").success();
    up("2", "cd in", "c").success();
    assert_says(&up("1", "cd in", "d").exits(1), &["edit that command too"]);
    assert_eq!(lab.ask("find /1 /2 -type f | sort"), "/1/a /2/b /2/in/c");
}

#[test]
fn a_renamed_or_redirected_entry_of_ensure_deletes_nothing() {
    let lab = Lab::new(1);
    let entry = |name: &str, path: &str, more: &str| {
        format!("ensure: {{ {name}: {{ test: ls {path}, command: mkdir {path}, undo: rm -r {path}, {more} }} }}")
    };
    lab.up_with(&entry("db", "/old", "")).success();
    assert_says(&lab.up_with(&entry("db", "/db", "")).success(), &["what its former command has created stays"]);
    lab.ask("touch /old/row /db/row");
    for more in ["env: { A: 1 }", "env: { A: 2 }"] {
        lab.up_with(&entry("renamed", "/db", more)).success();
    }
    assert_eq!(lab.ask("ls /old/* /db/*"), "/db/row /old/row");
}
