//! Tests that requests and commands do not drift apart.

use std::collections::{BTreeMap, BTreeSet};

use muster_client::request::KINDS;
use serde_json::{Value, json};

use super::*;

/// Options that concern a terminal or the client's own machine, and `--file` of commands that use the cluster's file.
const WITHOUT_FIELD: [&str; 9] =
    ["file", "output", "detailed-exitcode", "dry-run", "hosts", "ssh-config", "background", "agent", "no-agent"];

fn request(kind: &str, mut fields: Value) -> AnyRequest {
    if !["plan", "up", "ca-revoke", "transfer-cancel"].contains(&kind) {
        fields["cluster"] = "lab".into();
    }
    serde_json::from_value(json!({ kind: fields })).unwrap()
}

/// Together, they use every field.
fn examples() -> Vec<(&'static str, Value)> {
    let source = json!({
        "file": "a.yaml", "name": "b", "provider": "ssh", "image": "host", "profiles": ["small"], "node_definitions": "n.yaml",
        "replace": "web-1", "limit": "!web-3", "restore": ["db-1"], "restore_data": ["nfs/share"],
    });
    let saved = json!({ "cluster": "lab", "saved": true, "new_repository": true });
    let apply =
        json!({ "expect_plan": "1f", "allow_destroy": ["3"], "expires": "1h", "parallel": 2, "drain_timeout": "1m" });
    let at_once = json!({ "no_drain": true });
    let unsaved = json!({ "no_drain": true, "no_backup": true });
    let service = json!({
        "name": "db", "command": ["db"], "nodes": "*", "user": "u", "cwd": "/", "env": { "A": "b" }, "secret_env": { "C": "d" },
        "pid_file": "/p", "address": "10.0.0.1", "check_port": 1, "after": ["a"], "with_service": "b", "apart": ["c"],
    });
    let copy = json!({
        "sources": ["a"], "target": "*:/b", "delete": true, "exclude": ["c"], "dry_run": true, "ignore_times": true,
        "perms": true, "bwlimit": "1M", "parallel": 1,
    });
    let volume = |action: &str, mut fields: Value| {
        (fields["action"], fields["name"], fields["node"], fields["dry_run"]) =
            (action.into(), "data".into(), "web-1".into(), true.into());
        ("volume", fields)
    };
    vec![
        ("plan", json!({ "source": source, "diff": true })),
        ("plan", json!({ "source": saved })),
        ("up", json!({ "source": source, "batch": "10%", "apply": apply })),
        ("up", json!({ "source": saved, "apply": unsaved })),
        ("history", json!({ "version": 7, "from": 3, "diff": true })),
        ("drift-unmanaged", json!({ "entry": "/etc/motd" })),
        ("rollback", json!({ "version": 7, "limit": "web-1", "batch": "1", "apply": apply })),
        ("rollback", json!({ "apply": unsaved })),
        ("rollback-plan", json!({ "version": 7, "limit": "web-1" })),
        ("scale", json!({ "groups": { "web": 5 }, "remove": "oldest", "apply": apply })),
        ("scale", json!({ "groups": { "web": 5 }, "remove": "newest", "apply": unsaved })),
        ("start", json!({ "apply": apply })),
        ("start", json!({ "apply": unsaved })),
        ("stop", json!({ "drain_timeout": "1m" })),
        ("stop", json!({ "no_drain": true })),
        ("down", json!({ "keep_files": true, "give_up": true, "delete_backups": true })),
        ("down-plan", json!({ "keep_files": true })),
        ("extend", json!({ "by": "forever" })),
        ("extend", json!({ "by": "4h" })),
        ("node", json!({ "action": "reboot", "nodes": "*", "batch": "1", "apply": { "drain_timeout": "1m" } })),
        ("node", json!({ "action": "reboot", "nodes": "*", "apply": at_once })),
        ("node", json!({ "action": "reboot_when_idle", "nodes": "*" })),
        ("node", json!({ "action": "rm", "nodes": "web-1", "apply": apply })),
        ("node", json!({ "action": "rm", "nodes": "web-1", "apply": unsaved })),
        (
            "exec",
            json!({ "nodes": "*", "command": ["ls", "-l"], "timeout": "1s", "user": "u", "cwd": "/", "parallel": 1 }),
        ),
        ("copy", copy),
        ("service-add", service),
        ("service", json!({ "action": "move", "name": "db", "nodes": "web-2" })),
        ("service", json!({ "action": "begin_maintenance", "name": "db" })),
        ("service", json!({ "action": "fence", "nodes": "web-2", "already_off": true })),
        volume("create", json!({ "size": "1G", "disks": ["/dev/vdb"], "mount": "/srv", "allow_destroy": "web-1" })),
        volume("attach", json!({ "disks": ["/dev/vdb"], "allow_destroy": "web-1" })),
        volume("mount", json!({ "mount": "/srv" })),
        volume("grow", json!({ "size": "2G" })),
        volume("shrink", json!({ "size": "1G", "disks": ["/dev/vdb"], "no_snapshot": true })),
        volume("rm", json!({ "allow_destroy": "web-1" })),
        ("vpn-peer-rm", json!({ "name": "ada" })),
        ("ca-revoke", json!({ "ca": "staff", "certificates": ["ada"], "reason": "unspecified" })),
        ("transfer-cancel", json!({ "ids": ["3f2a"] })),
    ]
}

#[test]
fn each_option_of_a_command_is_a_field_of_its_request() {
    assert!(KINDS.iter().all(|kind| examples().iter().any(|(name, _)| *name == kind.name)));
    let mut used: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (kind, fields) in examples() {
        let arguments = Arguments::of(&request(kind, fields), None).unwrap();
        parse(&arguments).unwrap();
        let names = arguments.options.iter().filter_map(|option| option[2..].split('=').next().map(str::to_owned));
        used.entry(arguments.command.clone()).or_default().extend(names);
    }
    let program = cli::definition();
    for (words, used) in used {
        let command = words.split(' ').fold(&program, |command, word| command.find_subcommand(word).unwrap());
        for option in command.get_arguments().filter_map(clap::Arg::get_long) {
            assert!(used.contains(option) || WITHOUT_FIELD.contains(&option), "no request has `{words} --{option}`");
        }
    }
}

#[test]
fn a_request_needs_the_permission_of_its_command() {
    let needs = |kind, fields| examine(&request(kind, fields)).map(|found| found.permission);
    assert_eq!(needs("down", json!({})), Ok(Permission::Operate));
    assert_eq!(needs("transfer-cancel", json!({ "ids": ["1"] })), Ok(Permission::Admin));
    assert_eq!(needs("copy", json!({ "sources": ["a"], "target": "*:/b" })), Ok(Permission::Operate));
    assert_eq!(needs("copy", json!({ "sources": ["s3://a/b"], "target": "*:/b" })), Ok(Permission::Admin));
}

#[test]
fn a_summary_has_no_credentials() {
    let fields = json!({ "sources": ["https://ada:secret@example.org/a@b?signature=1"], "target": "@web:/b" });
    assert_eq!(examine(&request("copy", fields)).unwrap().summary, "copy https://example.org/a@b @web:/b");
}

#[test]
fn values_do_not_become_options_and_fields_that_do_not_apply_are_refused() {
    for (kind, fields) in [
        ("exec", json!({ "nodes": "--hosts=n1", "command": ["true"] })),
        ("exec", json!({ "nodes": "*", "command": [] })),
        ("node", json!({ "action": "resume", "nodes": "*", "batch": "1" })),
        ("volume", json!({ "action": "grow", "name": "data", "disks": ["/dev/vdb"] })),
        ("up", json!({ "source": {} })),
    ] {
        assert!(examine(&request(kind, fields.clone())).is_err(), "{fields}");
    }
}
