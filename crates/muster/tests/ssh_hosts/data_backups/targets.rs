//! Each kind of target, and the settings of `backup` while they are set, changed and removed.

use muster_testkit::storage::{ACCESS_KEY, SECRET_KEY, StorageServer};
use muster_testkit::wait_for;

use super::{PAGES, PASSWORD, READ, SCHEDULED, Site, WIKI, WRITE, WRITTEN};
use crate::lab::{PATIENCE, assert_says};

#[test]
#[ignore = "soak data-backups"]
fn another_node_accepts_only_additions_and_prunes() {
    let site = Site::new(2);
    let describe = |keys: &str| {
        let groups = format!("groups:{WIKI}\n    {PAGES}\n  store: {{ hosts: [a2], needs: [wiki] }}");
        site.describe(&format!("to: 'node://store-1/data/backups', keep: {{ last: 1 }}{keys}"), &groups);
    };
    describe("");
    assert_says(&site.run("up --yes").success(), &["can read them"]);
    site.on("a1", &format!("{WRITE} && {SCHEDULED}"));
    assert_eq!(site.on("a1", &format!("grep -rl {PASSWORD} /etc/muster /var/lib/muster*; true")), "");

    // The node's own program, with its own password and key.
    site.on(
        "a1",
        "printf '#!/bin/sh\\ncase $* in *\" backup \"*) /usr/bin/restic \"$1\" \"$2\" forget --prune latest;; esac\\n\
                   exec /usr/bin/restic \"$@\"\\n' >/opt/restic; chmod +x /opt/restic",
    );
    describe(", program: /opt/restic");
    site.on("a2", "ln -s /usr/bin/restic /opt/restic");
    site.run("up --yes").success();
    let count = "ls /data/backups/lab/wiki/snapshots | wc -l";
    site.run("data backups run");
    assert_eq!(site.on("a2", count), "4");

    describe("");
    site.run("up --yes").success();
    site.on("a2", SCHEDULED);
    assert_eq!(site.on("a2", count), "2");
    site.run("data backups test").success();

    let host = site.lab.hosts.host("a1");
    host.replace_disk("100M");
    host.reinstall();
    host.accept_host_key();
    site.on("a1", "useradd --system printer; useradd guest");
    site.fails("up --yes", &["--restore"]);
    site.run("up --yes --restore wiki-1").success();
    assert_eq!(site.on("a1", &format!("{READ}; ls /var/log/wiki-starts 2>/dev/null; true")), WRITTEN);
    site.run("data backups run").success();
    site.run("status").success();
}

#[test]
#[ignore = "soak data-backups"]
fn settings_change_and_leave_and_the_timer_makes_up_for_a_missed_run() {
    let site = Site::new(2);
    site.describe_wiki("", PAGES);
    assert_says(&site.run("up --yes").success(), &["no backup covers group/pages"]);
    site.on("a1", WRITE);

    site.describe_wiki("to: /var/backups/lab, at: ['04:00', '16:00']", PAGES);
    site.run("up --yes").success();
    assert_eq!(site.on("a1", "systemctl show -P TimersCalendar muster-backup.timer | grep -c ':00:00 ;'"), "2");
    site.on(
        "a1",
        "systemctl stop muster-backup.timer; touch -d '2 days ago' /var/lib/systemd/timers/stamp-muster-backup.timer",
    );
    site.lab.hosts.host("a1").reboot();
    let has_run =
        || site.lab.hosts.host("a1").console("grep '\"pruned\":\"' /var/lib/muster-backup/report.json").code == 0;
    wait_for("the missed backup", PATIENCE, || has_run().then_some(()));
    assert_eq!(site.backups().len(), 1);

    site.lab.sandbox.write("vault", "another-password-of-the-user");
    site.fails("up", &["the former one stops opening the backups"]);
    site.run("up --yes").success();
    site.run("data backups test").success();
    let open = |password| format!("RESTIC_PASSWORD={password} restic -r /var/backups/lab/lab/wiki snapshots");
    site.on("a1", &format!("{} && ! {}", open("another-password-of-the-user"), open(PASSWORD)));

    let nas = "to: 'sftp://plain@10.91.0.12/data/backups'";
    site.describe_wiki(nas, PAGES);
    site.authorise_on("a2", &site.fails("up --yes", &["refuses the key"]));
    site.run("up --yes").success();
    site.expect("healthy", "no backup yet");
    let new_key =
        "cd /etc/ssh; rm ssh_host_*; ssh-keygen -A >/dev/null; systemctl restart ssh; cat ssh_host_ed25519_key.pub";
    let host_key = site.on("a2", new_key);
    site.fails("data backups run", &["pinned host key"]);

    let private = site.lab.hosts.key();
    let secrets = format!("secrets: {{ vault: 'file:vault', nas: 'file:{}' }}", private.display());
    site.on("a2", "sed -i '$d' ~plain/.ssh/authorized_keys");
    site.describe(
        &format!("{nas}, key: nas, host_key: '{host_key}'"),
        &format!("{secrets}\ngroups:{WIKI}\n    {PAGES}"),
    );
    site.run("up --yes").success();
    site.run("data backups run").success();

    site.describe_wiki("", PAGES);
    assert_says(&site.run("up --yes").success(), &["no further backups"]);
    let left = "systemctl list-timers --all | grep muster-backup; ls -d /etc/muster/backup* /var/*/muster-backup 2>/dev/null; true";
    assert_eq!(site.on("a1", left), "");
    site.on("a1", "test -e /var/backups/lab/lab/wiki/config");
    site.run("status").success();
}

#[test]
#[ignore = "soak data-backups"]
fn a_bucket_of_s3_gives_the_data_back() {
    let site = Site::new(1);
    let server = StorageServer::minio("10.91.0.1:9000", &std::env::temp_dir());
    site.lab.sandbox.write("id", ACCESS_KEY);
    site.lab.sandbox.write("key", SECRET_KEY);
    let secrets = "secrets: { vault: 'file:vault', id: 'file:id', key: 'file:key' }";
    let target =
        format!("to: 's3+http://{}/backups', access_key: id, secret_key: key, region: us-east-1", server.address);
    site.describe(&target, &format!("{secrets}\ngroups:{WIKI}\n    {PAGES}"));
    site.run("up --yes").success();
    site.on("a1", &format!("{WRITE} && {SCHEDULED} && rm /data/wiki/*"));
    site.run("up --yes --restore wiki-1").success();
    assert_eq!(site.on("a1", READ), WRITTEN);
}

#[test]
#[ignore = "soak data-backups"]
fn backups_also_end_without_prune() {
    let site = Site::new(2);
    let describe = |backup: &str| {
        let keeps = "cloud_init: { muster: { prune: false } }";
        site.describe(backup, &format!("groups:{WIKI}\n    {PAGES}\n    {keeps}\n  store: {{ hosts: [a2], {keeps} }}"));
    };
    describe("to: 'node://store-1/data/backups'");
    site.run("up --yes").success();
    site.on("a1", "systemctl is-active muster-backup.timer");
    site.on("a2", "systemctl is-active muster-backup-server");

    describe("");
    assert_says(&site.run("up --yes").success(), &["no further backups"]);
    let left = "systemctl list-units --state=active | grep muster-backup; \
                find /etc -name 'muster-backup*'; ls -d /etc/muster/backup* /var/*/muster-backup /usr/local/sbin/muster-backup 2>/dev/null; true";
    for host in ["a1", "a2"] {
        assert_eq!(site.on(host, left), "", "{host}");
    }
    site.on("a2", "test -e /data/backups/lab/wiki/config");
    site.run("status").success();
}
