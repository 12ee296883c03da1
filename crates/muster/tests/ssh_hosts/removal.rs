//! Takes things out of the file on hosts that have data, shared folders and a full disk.

use crate::lab::{Lab, assert_says};

#[test]
fn what_is_kept_is_listed_until_it_is_removed_or_forgotten() {
    let lab = Lab::new(1);
    let keeping = "hosts: [a1], cloud_init: { muster: { prune: false } }";
    lab.describe(&format!("{keeping}, files: {{ /etc/own/one: x, /etc/own/two: x }}"));
    lab.muster("up").success();
    lab.describe(keeping);
    assert_says(&lab.muster("plan").success(), &["file:/etc/own/one on web-1", "`prune` was off"]);
    lab.muster("up").success();
    assert_says(&lab.muster("status").success(), &["file:/etc/own/one", "file:/etc/own/two"]);

    lab.muster("node kept rm web-1 file:/etc/passwd --yes").exits(64);
    lab.muster("node kept rm web-1 file:/etc/own/one").exits(64);
    lab.muster("node kept rm web-1 file:/etc/own/one --yes").success();
    lab.muster("node kept forget web-1 file:/etc/own/two").success();

    assert_eq!(lab.muster("node kept ls web-1 --json").success().json()["kept"], serde_json::json!([]));
    assert_eq!(lab.hosts.run("a1", "ls /etc/own"), "two\n");
}

#[test]
fn a_step_that_will_fail_does_not_hold_back_a_revocation() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1], cloud_init: { users: [{ name: bob, groups: [adm] }] }");
    lab.muster("up").success();
    lab.describe("hosts: [a1], files: { /srv: a folder }");
    assert_says(&lab.muster("up").exits(1), &["the plan ends access", "/srv is a folder"]);
    assert_eq!(lab.hosts.run("a1", "id -nG bob"), "bob\n");
}

#[test]
fn up_asks_before_it_lifts_a_restriction_of_a_mount() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1], cloud_init: { mounts: [[own, /srv/own, tmpfs, noexec]] }");
    lab.muster("up").success();
    lab.hosts.run("a1", "mount -o remount,ro,exec /srv/own");

    assert_says(&lab.muster("up").exits(64), &["undo mount flags /srv/own"]);
    lab.hosts.run("a1", "grep '/srv/own tmpfs ro' /proc/mounts");
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "grep '/srv/own tmpfs rw,noexec' /proc/mounts");
}

#[test]
fn data_below_mounts_and_originals_on_a_full_disk_are_not_lost() {
    let lab = Lab::new(1);
    let on_host = |script: &str| lab.hosts.run("a1", script);
    on_host("cd /srv; mkdir disk small; mount -t tmpfs -o size=64k small small; echo original >small/conf");
    let group = "hosts: [a1], files: { /srv/small/conf: ours, /srv/covered/conf: ours, /srv/bound/conf: ours },
        cloud_init: { mounts: [[/srv/disk, /srv/bound, none, bind], [memory, /srv/memory, tmpfs], [busy, /srv/busy, ramfs]] }";
    lab.describe(group);
    lab.muster("up").success();
    on_host(
        "cd /srv; mkdir busy/inner; mount -t tmpfs theirs busy/inner; mount -t tmpfs theirs covered; printf ours >covered/conf
         for folder in bound memory busy/inner; do echo data >$folder/data; done; cat /dev/zero >small/filler || true",
    );

    lab.describe("hosts: [a1], rollout: false");
    assert_says(&lab.muster("up --yes").exits(1), &["No space left"]);
    assert_eq!(on_host("cd /srv/small; cat conf; rm filler; ls -A"), "oursconf\n");
    lab.muster("up --yes").success();

    let found = on_host("cd /srv; cat small/conf disk/* memory/* busy/inner/* covered/*; test ! -e bound");
    assert_eq!(found, "original\ndata\ndata\ndata\nours");
    assert_says(&lab.muster("status").success(), &["mount:/srv/memory", "mount:/srv/busy", "file:/srv/covered/conf"]);

    // The mounts return to the file, as they do in a revert.
    lab.describe(group);
    lab.muster("up --yes").success();
    assert_eq!(on_host("cd /srv; cat bound/data memory/data busy/inner/data"), "data\ndata\ndata\n");
}

#[test]
#[ignore = "soak long"]
fn shared_files_and_keys_stay_until_the_last_group_gives_them_up() {
    const WANTS: &str = "files: { /nfs/own/conf: ours }, cloud_init: { users: [{ name: remote, ssh_authorized_keys: [ssh-rsa B team] }] }";
    let lab = Lab::new(2);
    let up = |web: &str, db: &str| {
        lab.describe(&format!("hosts: [a1], {web} }}, db: {{ hosts: [a2], {db}"));
        lab.muster("up --yes").success()
    };
    let shared = || lab.hosts.run("a1", "cat /nfs/own/conf; grep team /nfs/remote/.ssh/authorized_keys; ls /nfs");
    up(WANTS, "");
    up(WANTS, WANTS);

    assert_says(&up("", WANTS), &["update keys remote", "other nodes may use it"]);
    assert_eq!(shared(), "oursssh-rsa B team\nown\nremote\n");
    lab.muster("plan --detailed-exitcode").success();

    assert_says(&up("", ""), &["no node wants it any more"]);
    assert_eq!(shared(), "remote\n");
    assert_eq!(lab.muster("node kept ls * --json").success().json()["kept"], serde_json::json!([]));
    assert_says(&lab.muster("down --yes").success(), &["nothing is left"]);
}

#[test]
fn an_absent_file_returns_with_its_attributes_and_a_folder_is_refused() {
    let lab = Lab::new(1);
    lab.hosts.run("a1", "ln -s /data/measurements /etc/link");
    let state =
        || lab.hosts.run("a1", "cd /etc; getfacl site.conf; stat -c %y site.conf; readlink link; cat site.conf link");
    let before = state();
    lab.describe("hosts: [a1], files: { /etc/site.conf: { absent: true }, /etc/link: { absent: true } }");
    assert_says(&lab.muster("plan --diff").success(), &["/etc/site.conf on web-1: is deleted"]);
    lab.muster("up").success();
    lab.hosts.run("a1", "test ! -e /etc/site.conf -a ! -L /etc/link -a -e /data/measurements");

    lab.describe("hosts: [a1], files: { /data: { absent: true } }");
    assert_says(&lab.muster("up").exits(1), &["nothing was changed", "/data is a folder"]);

    lab.describe("hosts: [a1], files: { /etc/site.conf: { absent: true } }");
    assert_says(&lab.muster("up --yes").success(), &["undo absence of /etc/link"]);
    lab.hosts.run("a1", "test -L /etc/link");
    assert_says(&lab.muster("down --yes").success(), &["nothing is left"]);
    assert_eq!(state(), before);
}

#[test]
fn a_replaced_host_still_knows_the_accounts_that_the_cluster_has_created() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1], cloud_init: { users: [bob], runcmd: [': first'] }");
    lab.muster("up").success();
    lab.describe("hosts: [a1], cloud_init: { runcmd: [': second'] }");
    lab.muster("up --yes --allow-destroy web-1").success();

    assert_says(&lab.muster("status").success(), &["user:bob", "home:/home/bob"]);
    assert_says(&lab.muster("down --yes").success(), &["users bob"]);
}

#[test]
fn no_command_or_deletion_reaches_protected_data_unless_its_node_is_named() {
    let lab = Lab::new(1);
    let describe = |keys: &str| lab.describe(&format!("hosts: [a1], {keys}"));
    let command = "cloud_init: { runcmd: [{ command: 'echo empty >/srv/db', undo: rm /srv/db }] }";
    describe(command);
    lab.muster("up").success();
    assert_says(&lab.muster("down --dry-run").success(), &["the `undo` of runcmd[0] runs"]);
    lab.hosts.run("a1", "echo rows >/srv/db");
    describe(&format!("keep: true, {command}"));
    assert_says(&lab.muster("plan").success(), &["has become protected"]);
    lab.muster("up").success();

    let refused = |keys: &str| {
        describe(keys);
        assert_says(&lab.muster("up --yes").exits(64), &["--allow-destroy"]);
    };
    refused(&command.replace("empty", "other"));
    refused("files: { /srv/db: { absent: true } }");
    let recipe = "{ name: store, data: { rows: { paths: /srv/rows } },
        cloud_init: { write_files: [{ path: /etc/key, content: secret, permissions: '0600' }] } }";
    lab.sandbox.write("recipes/store/recipe.yaml", recipe);
    describe("recipe: store");
    lab.muster("up --yes").success();
    refused(command);

    assert_says(&lab.muster("down --yes").success(), &["/var/backups/muster/etc/key"]);
    assert_eq!(lab.hosts.run("a1", "cat /srv/db /var/backups/muster/etc/key/*"), "rows\nsecret");
}

#[test]
fn a_shared_file_gets_its_original_back_only_when_all_groups_agree() {
    const ABSENT: &str = "/nfs/gone: { absent: true }";
    let lab = Lab::new(2);
    let up = |web: &str, db: &str| {
        lab.describe(&format!("hosts: [a1], {web} }}, db: {{ hosts: [a2], {db}"));
        lab.muster("up --yes").success();
        lab.hosts.run("a1", "cd /nfs; cat conf gone kept || true")
    };
    lab.hosts.run("a1", "printf original >/nfs/conf; printf -- -gone >/nfs/gone");
    up("", &format!("files: {{ /nfs/conf: first, {ABSENT} }}"));
    assert_eq!(up(&format!("files: {{ /nfs/conf: second, {ABSENT} }}"), ""), "second");

    let kept = "files: { /nfs/kept: -kept }";
    assert_eq!(up(kept, kept), "original-gone-kept");
    assert_eq!(up("", "cloud_init: { muster: { prune: false } }"), "original-gone-kept");
}
