//! Backups and restores do no harm of their own: to newer data, to other files, or to the end of access.

use super::{SCHEDULED, Site, WRITE};
use crate::lab::assert_says;

const FOLDER: &str = "to: /var/backups/lab";

#[test]
#[ignore = "soak data-backups"]
fn a_refused_restore_is_forgotten_and_a_failed_one_can_be_given_up() {
    let site = Site::new(1);
    let rows =
        "rows: { paths: /data/rows, save: 'cp /data/rows $MUSTER_BACKUP_FOLDER', load: 'echo too old >&2; false' }";
    site.describe_wiki(FOLDER, &format!("data: {{ pages: {{ paths: /data/wiki }}, {rows} }}"));
    site.run("up --yes").success();
    site.on("a1", &format!("{WRITE} && echo stored >/data/rows"));
    site.run("data backups run").success();
    site.on("a1", "echo second >/data/wiki/page");

    site.lab.hosts.host("a1").fill("/data");
    site.fails("up --yes --restore wiki-1", &["make room"]);
    site.on("a1", "rm /data/filler");
    assert_says(&site.run("up --yes").success(), &["has changed nothing"]);
    assert_eq!(site.on("a1", "cat /data/wiki/page; ls -A /data | grep restore; true"), "second");

    site.fails("up --yes --restore wiki-1 --restore-data group/rows", &["too old"]);
    site.fails("up --yes", &["continues"]);
    assert_says(&site.run("up --yes --allow-destroy wiki-1").success(), &["is given up"]);
    site.run("data backups run").success();
    site.run("status").success();
}

#[test]
#[ignore = "soak data-backups"]
fn other_disks_links_and_the_repository_within_the_data_are_respected() {
    let site = Site::new(1);
    site.describe_wiki("to: /data/wiki/backups", "data: { pages: { paths: /data/wiki }, site: { paths: /srv/site } }");
    site.on("a1", "mkdir -p /data/wiki/backups/lab/wiki; echo mine >/data/wiki/backups/lab/wiki/notes");
    site.fails("up --yes", &["is there already"]);
    site.on("a1", "rm /data/wiki/backups/lab/wiki/notes");
    site.run("up --yes").success();

    // restic counts these links as more than the disk has.
    let links = "head -c 4M /dev/urandom >large; for n in $(seq 200); do ln large large$n; done";
    let disk = "mkdir -p /data/more /srv/site/more; echo more >/data/more/file; mount --bind /data/more /srv/site/more";
    site.on("a1", &format!("{WRITE}; {links}; {disk}"));
    site.run("data backups run").success();
    site.expect("warning", "same file system");
    site.on("a1", "umount /srv/site/more");
    site.fails("data backups run", &["the disk at /srv/site/more is not mounted"]);

    site.on("a1", "mount --bind /data/more /srv/site/more; echo second | tee /data/wiki/page >/data/more/file");
    site.run("up --yes --restore wiki-1").success();
    assert_eq!(site.on("a1", "cat /data/wiki/page /data/more/file"), "first more");
    site.run("data backups test --scratch /tmp").success();
    site.fails("data backups test --scratch /home/editor", &["other accounts"]);

    site.on("a1", "mkdir /etc/inbox; runuser -u editor -- ln -s /etc/inbox ~editor/old");
    site.fails("data backups get group/pages page --to /home/editor/old", &["a link of another account"]);
    assert_eq!(site.on("a1", "ls -A /etc/inbox"), "");
}

#[test]
#[ignore = "soak data-backups"]
fn a_dump_fills_no_disk_and_its_failure_delays_no_end_of_access() {
    let site = Site::new(1);
    let key = site.on("a1", "ssh-keygen -qN '' -t ed25519 -f /root/ada; cat /root/ada.pub");
    let describe = |keys: &str, rest: &str| {
        let save = "while head -c 1M /dev/zero >>$MUSTER_BACKUP_FOLDER/dump; do sleep 0.05; done; touch /run/was-full";
        let data = format!("data: {{ rows: {{ paths: /data/rows, save: '{save}', load: 'true' }} }}");
        let users = format!("users: {{ ada: {{ ssh_authorized_keys: [{keys}] }} }}");
        site.describe(FOLDER, &format!("groups: {{ db: {{ hosts: [a1], {users}, {data}{rest} }} }}"));
    };
    site.on("a1", "mkdir /var/lib/muster-backup /data/rows; mount -t tmpfs -o size=60M none /var/lib/muster-backup");
    describe(&format!("'{key}'"), "");
    site.run("up --yes").success();

    describe("", ", ensure: { move: { test: test -e /moved, command: touch /moved, irreversible: it migrates } }");
    site.fails("up --yes", &["is nearly full"]);
    assert_eq!(site.on("a1", "ls /moved /run/was-full 2>/dev/null; grep -hs ssh- ~ada/.ssh/authorized_keys; true"), "");
}

#[test]
#[ignore = "soak data-backups"]
fn one_lost_copy_takes_no_other_back_and_a_node_is_backed_up_before_it_leaves() {
    let site = Site::new(3);
    let describe = |hosts: &str| {
        let shared = "{ kind: replicated, paths: /data/rows, save: 'cp /data/rows/all $MUSTER_BACKUP_FOLDER', \
                      load: 'cp $MUSTER_BACKUP_FOLDER/all /data/rows' }";
        let data = format!("data: {{ rows: {shared}, notes: {{ paths: /srv/notes }} }}");
        let groups = format!("groups: {{ db: {{ hosts: [{hosts}], {data} }}, store: {{ hosts: [a3] }} }}");
        site.describe("to: 'node://store-1/data'", &groups);
    };
    for host in ["a1", "a2"] {
        site.on(host, "mkdir /data/rows /srv/notes; echo row >/data/rows/all");
    }
    site.on("a3", "mkdir -p /data/lab/thesis; echo mine >/data/lab/thesis/text");
    describe("a1, a2");
    site.fails("up --yes", &["/data/lab/thesis is there already"]);
    assert_eq!(site.on("a3", "stat -c %U /data/lab/thesis/text; rm -r /data/lab"), "root");
    site.run("up --yes").success();
    site.on("a1", SCHEDULED);

    site.on("a2", "umount /data && mkfs.ext4 -qF /dev/sdb && mount /data");
    assert!(!site.fails("status", &["db-2"]).to_string().contains("--restore"));
    site.fails("up --yes --restore db-2", &["db-1 has a newer copy"]);

    site.on("a2", "echo today >/srv/notes/late");
    describe("a1");
    site.run("up --yes --allow-destroy db-2").success();
    assert_eq!(site.restic("a3", "/data/lab/db", "dump --host db-2 --tag group/notes latest /srv/notes/late"), "today");
}
