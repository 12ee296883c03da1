//! Faults that restic alone would take for a success: each is a condition, and none displaces the last good backup.

use super::{PAGES, READ, SCHEDULED, Site, WRITE, WRITTEN};
use crate::lab::assert_says;

const REPOSITORY: &str = "/mnt/usb/lab/wiki";
const KEEP_ONE: &str = "to: /mnt/usb, keep: { last: 1 }";

/// The target is a disk of its own.
fn with_disk(data: &str) -> Site {
    let site = Site::new(1);
    site.on("a1", "mkdir /mnt/usb; mount -t tmpfs -o size=40M none /mnt/usb");
    site.describe_wiki(KEEP_ONE, data);
    site.run("up --yes").success();
    site
}

#[test]
#[ignore = "soak data-backups"]
fn missing_empty_and_new_data_displaces_no_backup() {
    let site = with_disk("data: { pages: { paths: /data/wiki, copy: [/data/wiki, /srv/extra] } }");
    site.run("data backups run").success();
    site.expect("healthy", "0 files");
    site.on("a1", &format!("{WRITE} && mkdir /srv/extra"));
    site.run("data backups run").success();

    site.on("a1", "rmdir /srv/extra");
    site.fails("data backups run", &["/srv/extra is missing"]);
    site.run("data backups run group/pages --accept").success();
    site.on("a1", "systemctl stop wiki; umount /data");
    site.fails("data backups run", &["/data/wiki is unmounted"]);
    site.expect("failed", "/data/wiki is unmounted");

    site.on("a1", "mount /data; rm /data/wiki/*");
    for _ in 0..2 {
        assert_says(&site.run("data backups run --prune").success(), &["does not count"]);
    }
    site.expect("failed", "more than half of the data is gone");
    assert_says(&site.run("up --yes --restore wiki-1").success(), &["is skipped"]);
    assert_eq!(site.on("a1", READ), WRITTEN);

    // A replacement with as much data as before.
    site.on("a1", "cd /data; mv wiki old; cp -a old wiki; echo blank >wiki/page");
    site.run("data backups run --prune").success();
    site.expect("failed", "created anew");
    site.run("data backups run group/pages --accept --prune").success();
    site.expect("healthy", "last backup");
}

#[test]
#[ignore = "soak data-backups"]
fn a_failed_dump_is_no_backup_and_stops_an_irreversible_step() {
    let data = "data: { rows: { paths: /data/wiki, save: 'echo part >$MUSTER_BACKUP_FOLDER/dump; cat /data/wiki/page \
                >$MUSTER_BACKUP_FOLDER/dump', load: 'cp $MUSTER_BACKUP_FOLDER/dump /data/wiki/page', \
                verify: 'grep -x first $MUSTER_BACKUP_FOLDER/dump' } }";
    let site = with_disk(data);
    site.fails("data backups run", &["`save` has failed", "No such file"]);
    site.expect("failed", "`save` has failed");
    assert!(site.backups().is_empty());

    let migration = |name| {
        format!(
            "{data}\n    ensure: {{ {name}: {{ test: test -e /{name}, command: 'touch /{name}; echo {name} >/data/wiki/page', irreversible: it migrates }} }}"
        )
    };
    site.describe_wiki(KEEP_ONE, &migration("one"));
    site.fails("up --yes", &["--no-backup"]);
    site.on("a1", "! test -e /one");
    site.run("up --yes --no-backup").success();

    site.on("a1", "echo first >/data/wiki/page");
    site.describe_wiki(KEEP_ONE, &migration("two"));
    site.run("up --yes").success();
    site.run("data backups test").success();
    assert_eq!(site.on("a1", "cat /data/wiki/page"), "two");

    site.run("data backups run").success();
    site.fails("data backups test", &["`verify` has failed"]);
    site.expect("failed", "the test restore has failed");
}

#[test]
#[ignore = "soak data-backups"]
fn a_vanished_full_locked_or_damaged_target_is_reported() {
    let site = with_disk(PAGES);
    site.on("a1", &format!("{WRITE} && {SCHEDULED}"));
    site.expect("healthy", "last tested restore");

    site.on("a1", "mount -t tmpfs none /mnt/usb");
    site.fails("data backups run", &["cannot be opened"]);
    site.expect("failed", "--new-repository");
    site.run("up --yes").success();
    assert_eq!(site.on("a1", "ls -A /mnt/usb"), "");
    site.run("up --yes --new-repository").success();
    site.run("data backups run").success();
    site.on("a1", "umount /mnt/usb");
    site.run("up --yes --new-repository").success();

    site.lab.hosts.host("a1").fill("/mnt/usb");
    site.fails("data backups run", &["no room"]);
    site.expect("failed", "no room");
    site.run("data backups test").success();
    site.on("a1", "rm /mnt/usb/filler");
    site.run("data backups run").success();

    let hold = format!("sleep 600 | RESTIC_PASSWORD={} restic -r {REPOSITORY} backup --stdin", super::PASSWORD);
    site.on(
        "a1",
        &format!("systemd-run --unit holder sh -c '{hold}'; until ls {REPOSITORY}/locks/*; do sleep 0.2; done"),
    );
    site.fails("data backups run --prune", &["is locked by"]);
    site.on("a1", r#"sed -i 's/"since":"2[0-9]*/"since":"2020/; s/"pruned":"2[0-9]*/"pruned":"2020/' /var/lib/muster-backup/report.json"#);
    site.expect("warning", "is locked by");
    site.on("a1", "systemctl kill --signal KILL holder");
    site.run("data backups run --prune").success();

    site.on("a1", r#"sed -i 's/"time":"2[0-9]*/"time":"2020/g' /var/lib/muster-backup/report.json"#);
    site.expect("failed", "overdue");

    site.on(
        "a1",
        &format!("for pack in {REPOSITORY}/data/*/*; do printf flaw | dd of=$pack bs=1 seek=20 conv=notrunc; done"),
    );
    site.run("data backups run --prune");
    site.expect("failed", "is damaged");
}
