//! Declared data whose disk is missing, is exchanged, or survives the system.

use std::time::Duration;

use muster_testkit::wait_for;

use crate::lab::{Lab, assert_says};

/// A confined unit that writes to the data at each start. sshd is among the group's units too, and must not wait.
const WIKI: &str = "hosts: [a1], users: { wiki: { system: true } }, units: { wiki: {}, ssh: {} }, \
    files: { /data/wiki: { folder: true, owner: 'wiki:wiki' }, /etc/systemd/system/wiki.service: \"[Service]\\n\
    ExecStartPre=sh -c 'mkdir -p /data/wiki; echo start >> /data/wiki/starts'\\nExecStart=sleep infinity\\n\
    PrivateDevices=yes\\nBindPaths=-/data/wiki\\n[Install]\\nWantedBy=multi-user.target\\n\" }";
const PAGES: &str = "data: { pages: { paths: /data/wiki } }";
const GUARDS: &str = "find /etc/systemd/system -name muster-data.conf -o -name wiki.service.d | wc -l";

fn up(lab: &Lab, keys: &str) {
    lab.describe_used(&format!("{WIKI}, {keys}"));
    lab.muster("up --yes").success();
}

/// The words that a script prints, whatever its exit code.
fn ask(lab: &Lab, script: &str) -> String {
    lab.hosts.host("a1").console(script).stdout.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    wait_for(what, Duration::from_mins(2), || holds().then_some(()));
}

fn wait_for_unit(lab: &Lab, state: &str) {
    wait_until(&format!("the unit is {state}"), || ask(lab, "systemctl is-active wiki") == state);
}

#[track_caller]
fn assert_fails(lab: &Lab, line: &str, texts: &[&str]) {
    let output = lab.muster(line);
    assert_ne!(output.code, 0, "{output}");
    assert_says(&output, texts);
}

#[test]
#[ignore = "soak long"]
fn a_unit_waits_for_its_disk_and_starts_when_that_returns() {
    let lab = Lab::used(1);
    let host = lab.hosts.host("a1");
    up(&lab, "");
    up(&lab, PAGES);
    assert_eq!(ask(&lab, "ls -A /data/wiki; cat /data/wiki/starts; sync -f /data"), "starts start");

    host.detach_disk();
    host.reboot();
    wait_until("the status names the disk", || lab.muster("status").to_string().contains("data/group/pages@"));
    assert_fails(&lab, "status", &["/data/wiki is absent", "/dev/sdb"]);
    assert_fails(&lab, "up --yes", &["/data/wiki is absent"]);
    assert_eq!(ask(&lab, "systemctl start wiki; systemctl is-active wiki ssh; ls -A /data"), "inactive active");

    host.attach_disk();
    wait_for_unit(&lab, "active");
    assert_eq!(ask(&lab, "cat /data/wiki/starts"), "start start");
    wait_until("the cluster is healthy", || lab.muster("status").code == 0);

    up(&lab, "");
    assert_eq!(ask(&lab, GUARDS), "0");
    a_mount_hides_nothing_and_its_place_refuses_writes(&lab);
}

fn a_mount_hides_nothing_and_its_place_refuses_writes(lab: &Lab) {
    const MOUNT: &str = "filesystems: { /srv/work: { device: work, type: tmpfs } }";
    const WRITE: &str = "touch /srv/work/result && rm /srv/work/result && echo written";
    lab.describe_used(&format!("{WIKI}, {MOUNT}"));
    ask(lab, "install -D /etc/hostname /srv/work/old/thesis");
    assert_fails(lab, "up --yes", &["would hide files such as /srv/work/old/thesis", "nothing was changed"]);
    ask(
        lab,
        "rm /srv/work/old/thesis; systemd-run --unit job -p Type=exec --working-directory /srv/work sleep infinity",
    );
    assert_fails(lab, "up --yes", &["would hide a folder that the process", "nothing was changed"]);
    ask(lab, "systemctl stop job");
    up(lab, MOUNT);

    assert_eq!(ask(lab, &format!("umount /srv/work && echo missing; {WRITE}")), "missing");
    assert_eq!(ask(lab, "touch /srv/work/old/result || echo refused"), "refused");
    up(lab, MOUNT);
    assert_eq!(ask(lab, WRITE), "written");
    up(lab, "");
    assert_eq!(ask(lab, &format!("mountpoint -q /srv/work || {WRITE}")), "written");
    assert_eq!(ask(lab, "touch /srv/work/old/result && echo written"), "written");
}

#[test]
#[ignore = "soak long"]
fn moved_data_is_used_only_when_it_is_accepted() {
    let lab = Lab::used(1);
    lab.describe_used(&format!("{WIKI}, {PAGES}"));
    ask(&lab, "umount /data");
    assert_fails(&lab, "up --yes", &["/dev/sdb is not mounted at /data"]);
    assert_eq!(ask(&lab, "ls -A /data; mount /data"), "");
    up(&lab, PAGES);

    ask(&lab, "cp -a /data/wiki /srv; umount /data");
    wait_for_unit(&lab, "inactive");
    assert_eq!(ask(&lab, "mkfs.ext4 -qF /dev/sdb && mount /data && echo new"), "new");
    assert_fails(&lab, "up --yes", &["/data/wiki is different", "muster node accept-data"]);
    assert_fails(&lab, "node accept-data * --yes", &["has no files"]);

    ask(&lab, "cp -a /srv/wiki /data");
    lab.muster("node accept-data * --yes").success();
    assert_eq!(ask(&lab, "systemctl is-active wiki; sed -n 2p /data/wiki/starts"), "active start");
    lab.muster("status").success();

    ask(&lab, "rm -r /etc/systemd/system/wiki.service.d");
    up(&lab, PAGES);
    assert_eq!(ask(&lab, GUARDS), "2");
    lab.muster("down --yes").success();
    assert_eq!(ask(&lab, GUARDS), "0");
}

#[test]
#[ignore = "soak failures"]
fn surviving_data_keeps_its_owners() {
    let lab = Lab::used(1);
    let host = lab.hosts.host("a1");
    let keys = format!("{PAGES}, filesystems: {{ /data: {{ device: /dev/sdb }} }}");
    let reinstall = |script: &str| {
        ask(&lab, "sync -f /data");
        host.reinstall();
        host.accept_host_key();
        ask(&lab, &format!("umount /data; : > /etc/fstab; {script}"));
    };
    // It stands for the account of a package, and shifts the id of the next one.
    ask(&lab, "useradd --system indexer");
    up(&lab, &keys);
    let uid = ask(&lab, "install -d -o indexer -g indexer /data/wiki/index; id -u wiki");
    let owners = "stat -c %U:%G /data/wiki /data/wiki/index; id -u wiki";

    reinstall("");
    let output = lab.muster("up --yes").success();
    assert_says(&output, &["its disk has survived"]);
    assert!(!output.to_string().contains("remaining"), "{output}");
    assert_eq!(ask(&lab, owners), format!("wiki:wiki indexer:indexer {uid}"));

    reinstall(&format!("useradd --system --uid {uid} --gid users printer"));
    assert_fails(&lab, "up --yes", &[&format!("wiki had the uid {uid}, which now belongs to printer")]);
    assert_eq!(ask(&lab, "id -u printer; id -u wiki; usermod --uid 700 printer"), uid);
    up(&lab, &keys);
    assert_eq!(ask(&lab, owners), format!("wiki:wiki indexer:indexer {uid}"));

    reinstall("mkfs.ext4 -qF /dev/sdb");
    assert_fails(&lab, "up --yes", &["only copy is gone"]);
    lab.muster("up --yes --allow-destroy=*").success();
}

#[test]
#[ignore = "soak failures"]
fn a_service_waits_for_its_data() {
    let lab = Lab::used(1);
    let top = format!(
        "secrets: {{ sudo: {{ command: echo {} }} }}\n\
         services: {{ wiki: {{ command: 'mkdir -p /data/wiki; echo start >> /data/wiki/starts; exec sleep infinity' }} }}",
        lab.hosts.password()
    );
    lab.describe_with(&top, "sudo_password: sudo", &format!("hosts: [a1], {PAGES}"));
    lab.muster("up --yes").success();
    ask(&lab, "sync -f /data");

    let host = lab.hosts.host("a1");
    host.detach_disk();
    host.reboot();
    wait_until("the service names its data", || lab.muster("service status").to_string().contains("/data/wiki"));
    assert_eq!(ask(&lab, "ls -A /data"), "");
    host.attach_disk();
    wait_until("the service starts", || ask(&lab, "cat /data/wiki/starts") == "start start");

    let runs = || ask(&lab, "pgrep -cfx 'sleep infinity'") != "0";
    wait_until("the service runs", runs);
    ask(&lab, "umount --lazy /data");
    wait_until("the service stops", || !runs());
    assert_eq!(ask(&lab, "ls -A /data; mount /data"), "");
    wait_until("the service runs again", runs);
}
