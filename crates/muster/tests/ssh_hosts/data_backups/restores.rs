//! Restores of single files and of whole data, also when they are killed.

use muster_client::request::{Confirm, Options, Source, Up};
use muster_client::{Client, Endpoint};
use muster_testkit::wait_for;

use super::{PAGES, READ, RUN_TIME_MAX, Site, WIKI, WRITE, WRITTEN};
use crate::lab::{PATIENCE, TRACES, assert_says};

const SFTP: &str = "to: 'sftp://plain@10.91.0.12/data/backups'";
const FOLDER: &str = "to: /var/backups/lab";

#[test]
fn a_lost_disk_comes_back_from_a_server_and_plain_restic_reads_the_backup() {
    let site = Site::new(2);
    site.describe_wiki(SFTP, PAGES);
    site.authorise_on("a2", &site.fails("up --yes", &["refuses the key"]));
    site.run("up --yes").success();
    site.run("plan --detailed-exitcode").success();
    site.on("a1", WRITE);
    site.run("data backups run").success();
    site.run("data backups test").success();
    site.expect("healthy", "last tested restore");

    // As in the guide.
    let restore = "restore latest --tag group/pages --include /data/wiki/page --target /root/restored";
    site.restic("a2", "/data/backups/lab/wiki", restore);
    assert_eq!(site.on("a2", "cat /root/restored/data/wiki/page"), "first");

    site.on(
        "a1",
        "rm /var/log/wiki-starts; systemctl stop wiki; umount /data && mkfs.ext4 -qF /dev/sdb && mount /data",
    );
    // From now on it waits for its data, as after a boot. The agent cancels the start if it sees the empty disk just then.
    site.on("a1", "systemctl start wiki; ! systemctl is-active --quiet wiki");
    site.fails("up --yes", &["--restore"]);
    restore_through_api(&site, "wiki-1");
    assert_eq!(site.on("a1", READ), WRITTEN);
    assert_eq!(
        site.on("a1", "systemctl is-active wiki; ls -A /data /var/log | grep -e restore -e wiki"),
        "active wiki"
    );

    site.run("down --yes").success();
    assert_eq!(site.on("a1", &format!("{TRACES}; ls -d /var/cache/muster* /etc/muster/backup* 2>/dev/null; true")), "");
    site.restic("a2", "/data/backups/lab/wiki", "check --read-data");
}

#[test]
#[ignore = "soak data-backups"]
fn files_and_data_return_to_a_date_and_what_was_there_is_kept() {
    let site = Site::new(1);
    site.describe_wiki(FOLDER, PAGES);
    site.run("up --yes").success();
    site.on("a1", &format!("{WRITE} && head -c 12M /dev/urandom >'/data/wiki/a [large] one'"));
    site.run("data backups run").success();
    let first = site.backups()[0]["time"].as_str().unwrap().to_owned();
    site.on("a1", "cd /data/wiki; echo second >page; echo later >later");
    site.run("data backups run").success();

    let get = format!("data backups get group/pages /data/wiki/page --at {first} --to /root/old");
    site.run(&get).success();
    assert_eq!(site.on("a1", "cat /root/old/page; ls -A /root/old"), "first page");
    site.fails(&get, &["/root/old/page exists"]);
    site.fails("data backups get group/pages /data/wiki/none --to /root/old", &["has no /data/wiki/none"]);
    site.lab.sandbox.muster(&["data", "backups", "get", "group/pages", "a [large] one", "--to", "/root/old"]).success();

    let restore = format!("up --yes --restore wiki-1@{first}");
    site.lab.hosts.host("a1").fill("/data");
    site.fails(&restore, &["make room"]);
    assert_eq!(site.on("a1", "rm /data/filler; cat /data/wiki/page; systemctl is-active wiki"), "second active");

    assert_says(&site.run(&restore).success(), &["before-restore"]);
    assert_eq!(site.on("a1", READ), WRITTEN);
    assert_eq!(site.on("a1", "ls /data/wiki/later 2>/dev/null; cat /data/wiki.before-restore-*/later"), "later");
    assert_eq!(site.on("a1", "cat /data/wiki.before-restore-*/page; systemctl is-active wiki"), "second active");
    site.run("data backups run").success();
    site.expect("healthy", "last backup");
}

#[test]
#[ignore = "soak data-backups"]
fn a_killed_backup_and_a_killed_restore_continue() {
    let site = Site::new(1);
    let host = site.lab.hosts.host("a1");
    host.replace_disk("600M");
    let dump = "save: 'cp /data/rows $MUSTER_BACKUP_FOLDER', \
                load: 'echo half >/data/rows; while test -e /run/slow; do sleep 0.1; done; cp $MUSTER_BACKUP_FOLDER/rows /data'";
    site.describe_wiki(
        FOLDER,
        &format!("data: {{ pages: {{ paths: /data/wiki }}, rows: {{ paths: /data/rows, {dump} }} }}"),
    );
    site.run("up --yes").success();
    site.on("a1", &format!("{WRITE} && head -c 150M /dev/urandom >large && echo stored >/data/rows && sync"));
    let sum = site.on("a1", "md5sum /data/wiki/large");
    let wait_until = |script: &str| wait_for(script, PATIENCE, || (host.console(script).code == 0).then_some(()));

    let backup = site.lab.sandbox.start(&["data", "backups", "run", "group/pages"]);
    wait_until("ls /var/backups/lab/lab/wiki/locks/* && pkill -KILL -x restic");
    assert_ne!(backup.wait_within(RUN_TIME_MAX).code, 0);
    assert!(site.backups().is_empty());
    site.run("data backups run --prune").success();

    site.on("a1", "echo second >/data/wiki/page; echo changed >/data/rows; sync");
    let restore = site.lab.sandbox.start(&["up", "--yes", "--restore", "wiki-1"]);
    wait_until("ls /data/.muster-restore-wiki/files/data");
    host.cut_power();
    restore.kill();
    host.power_on();

    site.on("a1", "touch /run/slow");
    let restore = site.lab.sandbox.start(&["up", "--yes", "--restore", "wiki-1"]);
    wait_until("grep -x half /data/rows");
    restore.kill();
    site.expect("failed", "its restore has not finished");
    site.on("a1", "rm /run/slow");

    // Also without the option.
    assert_says(&site.run("up --yes").success(), &["continues"]);
    assert_eq!((site.on("a1", READ), site.on("a1", "md5sum /data/wiki/large")), (WRITTEN.to_owned(), sum));
    let kept =
        "cat /data/rows /data/wiki.before-restore-*/page /var/lib/muster-backup/before-restore-*/group/rows/rows";
    assert_eq!(site.on("a1", kept), "stored second changed");
    site.run("plan --detailed-exitcode").success();
    site.run("status").success();
}

#[test]
#[ignore = "soak data-backups"]
fn restored_homes_lock_nobody_out_and_bring_no_ended_key_back() {
    let site = Site::new(1);
    let key = |name: &str| {
        site.on("a1", &format!("ssh-keygen -qN '' -t ed25519 -C {name} -f /root/{name}; cat /root/{name}.pub"))
    };
    let (old, new) = (key("old"), key("new"));
    let describe = |key: &str| {
        let users = format!("users: {{ ada: {{ ssh_authorized_keys: ['{key}'] }} }}");
        site.describe(
            FOLDER,
            &format!("groups: {{ login: {{ hosts: [a1], {users}, data: {{ homes: {{ paths: /home }} }} }} }}"),
        );
    };
    describe(&old);
    site.run("up --yes").success();
    site.on("a1", "echo thesis >~ada/thesis; mv ~admin/.ssh /root/keys");
    site.on("a1", "useradd -m gone; mkdir ~gone/.ssh; cp /root/new.pub ~gone/.ssh/authorized_keys");
    site.on(
        "a1",
        "muster-backup scheduled --now; mv /root/keys ~admin/.ssh; rm -r ~ada/thesis ~gone/.ssh; useradd -m late",
    );

    describe(&new);
    site.run("up --yes").success();
    site.run("up --yes --restore login-1").success();
    assert_eq!(
        site.on("a1", "cat ~ada/thesis; grep ^ssh- ~ada/.ssh/authorized_keys | cut -d ' ' -f 3; ls -d ~late"),
        "thesis new /home/late"
    );
    assert_eq!(site.on("a1", "ls ~gone/.ssh"), "authorized_keys.restored");
    assert!(site.lab.try_on("admin@a1", "true"));
}

#[test]
#[ignore = "soak data-backups"]
fn a_rebuilt_cluster_gets_its_kept_defaults_before_its_units_start() {
    let site = Site::new(1);
    let noting = "test -e /data/wiki/page || echo empty >>";
    let group = WIKI.replace(noting, "cat /etc/mode >>");
    site.describe(FOLDER, &format!("groups:{group}\n    recipe: app\n    {PAGES}"));
    crate::kept_defaults::write_recipe(&site.lab, "old");
    site.run("up --yes").success();
    crate::kept_defaults::change_default(&site.lab);
    site.run("up --yes").success();
    site.on("a1", WRITE);
    site.run("data backups run").success();

    site.run("down --yes").success();
    site.on("a1", "rm -rf /data/wiki /var/log/wiki-starts");
    site.lab.sandbox.use_state_home("second");
    assert_says(&site.run("up --yes --restore wiki-1").success(), &["made with `app/mode: old`"]);
    assert_eq!(site.on("a1", READ), WRITTEN);
    assert_eq!(site.on("a1", "cat /etc/mode; sort -u /var/log/wiki-starts"), "old old");
    site.run("plan --detailed-exitcode").success();
}

/// Sends `up` with `restore` to a controller.
fn restore_through_api(site: &Site, node: &str) {
    let mut controller = site.lab.sandbox.start(&["serve", "--jsonl", "--dry-run", "--listen=127.0.0.1:0"]);
    let line = controller.wait_line(muster_testkit::PATIENCE, |_| true).unwrap();
    let serving: serde_json::Value = serde_json::from_str(&line).unwrap();
    let client = Client::new(Endpoint::Socket(serving["socket"].as_str().unwrap().into())).unwrap();

    let mut up = Up::new(Source::cluster("lab".parse().unwrap()));
    up.source.restore.push(node.to_owned());
    let mut options = Options::default();
    options.confirm = Confirm::Yes;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(client.run(&up, &options)).unwrap();

    controller.signal(nix::sys::signal::Signal::SIGTERM);
    controller.wait().success();
}
