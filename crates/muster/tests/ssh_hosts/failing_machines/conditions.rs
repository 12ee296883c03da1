//! The conditions of machines: disks, mounts, units, RAID and SMART, and their silences.

use muster_testkit::wait_for;
use muster_types::shell::{Dialect, split};
use serde_json::Value;

use crate::lab::{Lab, PATIENCE, assert_says};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../services/agent/src/resources/machine/samples");
const AGENT: &str = "$(systemctl show --value -p MainPID muster-agent)";

fn cluster(group: &str) -> Lab {
    let lab = Lab::used(1);
    lab.describe_used(&format!("hosts: [a1], {group}"));
    lab.muster("up --yes").success();
    lab
}

fn on_host(lab: &Lab, script: &str) -> String {
    lab.hosts.host("a1").console(&format!("set -e\n{script}")).success().stdout
}

/// The exit code of `status`, and the conditions of the machine that are not healthy.
fn faults(lab: &Lab) -> (i32, Vec<Value>) {
    let status = lab.muster("status --json");
    let mut found = status.any_json()["conditions"].as_array().unwrap().clone();
    found.retain(|found| (found["kind"] == "disk" || found["kind"] == "host") && found["state"] != "healthy");
    (status.code, found)
}

/// Waits until the machine has just this fault.
#[track_caller]
fn expect(lab: &Lab, name: &str, state: &str, cause: &str) -> Value {
    let (code, found) = wait_for(&format!("{name}: {state}: {cause}"), PATIENCE / 5, || {
        let (code, found) = faults(lab);
        let [found] = &found[..] else { return None };
        (found["state"] == state && found["cause"].as_str()?.contains(cause)).then(|| (code, found.clone()))
    });
    assert_eq!(found["name"], format!("{name}@web-1"));
    assert_eq!(code, if state == "failed" { 3 } else { 0 }, "{found}");
    found
}

fn expect_none(lab: &Lab) {
    wait_for("a machine without faults", PATIENCE / 5, || (faults(lab) == (0, Vec::new())).then_some(()));
}

/// Runs the commands of the remedy, and returns their output.
fn follow(lab: &Lab, condition: &Value) -> String {
    let commands = condition["remedy"].as_str().unwrap().split('`').skip(1).step_by(2);
    let words = commands.map(|command| split(command.strip_prefix("muster ").unwrap(), Dialect::Docker).unwrap());
    words.map(|words| lab.sandbox.muster(&words).success().stdout).collect()
}

#[test]
#[ignore = "soak long"]
fn faults_of_disks_fail_only_for_the_cluster_and_their_remedies_lead_back() {
    let lab = cluster(
        "cloud_init: { mounts: [[work, /srv/work, tmpfs, 'size=10m,nr_inodes=50'], [fixed, /srv/fixed, tmpfs, ro]] }",
    );
    let host = lab.hosts.host("a1");
    expect_none(&lab);

    host.fill("/data");
    expect(&lab, "data", "warning", "/data (/dev/sdb) is full");
    on_host(&lab, "rm /data/filler; umount /data");
    follow(&lab, &expect(&lab, "data", "warning", "is not mounted"));

    on_host(&lab, "mkdir /srv/work/anna; fallocate -l 9500k /srv/work/anna/big");
    assert!(follow(&lab, &expect(&lab, "srv/work", "warning", "is 92% full")).contains("/srv/work/anna"));
    on_host(&lab, "cd /srv/work/anna; rm big; ! touch $(seq 50)");
    follow(&lab, &expect(&lab, "srv/work", "failed", "no free inodes"));
    on_host(&lab, "rm -r /srv/work/anna; mount -o remount,ro /srv/work");
    follow(&lab, &expect(&lab, "srv/work", "failed", "is mounted read-only"));
    on_host(&lab, "umount /srv/work");
    follow(&lab, &expect(&lab, "srv/work", "failed", "is not mounted"));

    host.fill("/home");
    assert!(follow(&lab, &expect(&lab, "root", "failed", "is full")).contains("/home"));
    assert_says(&lab.muster("explain web-1").success(), &["likely cause: the file system / ", "du -xh"]);
    on_host(&lab, "rm /home/filler");

    host.detach_disk();
    let aborted = expect(&lab, "data", "warning", "after an error");
    host.attach_disk();
    follow(&lab, &aborted);
    expect_none(&lab);

    on_host(&lab, "cd /data; mkdir results; ln -s /data/results /srv/results");
    lab.describe_used("hosts: [a1], data: { results: { paths: [/srv/results] } }");
    lab.muster("up --yes").success();
    host.fill("/data");
    expect(&lab, "data", "failed", "is full; it holds /srv/results");
}

#[test]
#[ignore = "soak long"]
fn units_raid_and_smart_are_reported_and_can_be_silenced() {
    let lab = cluster(
        r#"files: { /etc/systemd/system/backup.service: "[Service]\nType=oneshot\nExecStart=test -e /run/target\n" }"#,
    );
    on_host(&lab, "! systemctl start backup");
    let failed = expect(&lab, "backup.service", "failed", "has failed (exit-code)");

    for wrong in ["host/backup.service", "host/backup.service --reason=", "disk/root --reason x", "disk/root --remove"]
    {
        lab.muster(&format!("node silence web-1 {wrong}")).exits(64);
    }
    lab.muster("node silence * host/backup.service --reason moved").success();
    assert_says(&lab.muster("status").success(), &["silenced (moved): the unit backup.service has failed"]);
    lab.muster("node silence web-1 host/backup.service@web-1 --reason retired").success();
    assert_eq!(lab.muster("node silence * --json").json()["silences"][0]["reason"], "retired");
    follow(&lab, &expect(&lab, "backup.service", "inactive", "silenced (retired)"));
    lab.muster("status").exits(3);
    lab.muster("node silence web-1 backup.service --reason briefly --for 1s").success();
    expect(&lab, "backup.service", "failed", "has failed");
    on_host(&lab, "touch /run/target");
    follow(&lab, &failed);

    on_host(&lab, "systemctl kill --signal KILL nginx");
    follow(&lab, &expect(&lab, "nginx.service", "warning", "has failed (signal)"));

    // No test machine has a failing disk, so this prints what smartctl does for one.
    let smartctl = |sample: &str| {
        let report = fs_err::read_to_string(format!("{SAMPLES}/smart-{sample}.json")).unwrap();
        let scan =
            r#"{"devices": [{"name": "/dev/sdx", "info_name": "/dev/sdx", "type": "scsi", "protocol": "SCSI"}]}"#;
        let script =
            format!("case $* in --scan*) echo '{scan}' ;; *--nocheck=standby*) echo '{report}'; exit 2 ;; esac");
        lab.replace_program("a1", "smartctl", &script);
    };
    for sample in ["failing", "asleep"] {
        smartctl(sample);
        expect(&lab, "dev/sdx", "warning", "serial number ZC100001): it predicts its own failure");
    }
    smartctl("sound");
    expect_none(&lab);

    // A kernel without RAID has no such file to mount over, so the host gets a /proc of links.
    let mdstat = fs_err::read_to_string(format!("{SAMPLES}/mdstat")).unwrap();
    on_host(
        &lab,
        &format!(
            "mkdir /run/proc /run/links; mount --rbind --make-rprivate /proc /run/proc; cd /run/links; ln -s /run/proc/* .
             rm -f mdstat; echo '{mdstat}' | head -n 9 >mdstat; mount --bind /run/links /proc"
        ),
    );
    expect(&lab, "dev/md1", "warning", "is degraded, with 1 of 2 disks; failed: sdb2");
}

#[test]
#[ignore = "soak long"]
fn a_hung_mount_hangs_no_agent_and_a_controller_only_reports_faults() {
    let lab = cluster("cloud_init: { mounts: [[work, /srv/work, tmpfs, size=10m]] }");
    on_host(&lab, "fallocate -l 9500k /srv/work/big");
    expect(&lab, "srv/work", "warning", "92%");
    lab.muster("node silence web-1 disk/srv/work --reason known").success();
    expect(&lab, "srv/work", "inactive", "92%");
    lab.hosts.host("a1").fill("/srv/work");
    expect(&lab, "srv/work", "failed", "is full");
    lab.muster("node silence web-1 disk/srv/work --remove").success();

    // A file system whose process never answers.
    on_host(
        &lab,
        "mkdir /mnt/share; systemd-run --unit share sh -c 'exec 3<>/dev/fuse
         mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 store:/share /mnt/share; exec sleep 900'",
    );
    let identity = format!("cat /proc/sys/kernel/random/boot_id; echo {AGENT}");
    let before = on_host(&lab, &identity);
    let shows =
        |text: &str| wait_for(text, PATIENCE, || lab.muster("status --json").stdout.contains(text).then_some(()));
    shows("/mnt/share (store:/share) hangs");
    let threads = || on_host(&lab, &format!("cat /proc/{AGENT}/task/*/comm | grep -c probe"));
    let threads_before = threads();
    for _ in 0..5 {
        assert_says(&lab.muster("status").exits(3), &["ready", "hangs"]);
    }
    assert_eq!(threads(), threads_before);
    on_host(&lab, "test $(pgrep -cx stat) -le 1");

    let notify = "echo \"$MUSTER_TEXT\" >>told";
    let mut controller =
        lab.sandbox.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0", "--notify-command", notify]);
    assert!(controller.wait_line(PATIENCE, |_| true).is_some(), "{}", controller.stderr());
    let is_told = |text: &str| {
        wait_for(text, PATIENCE, || {
            fs_err::read_to_string(lab.sandbox.work().join("told")).ok().filter(|told| told.contains(text))
        });
    };
    is_told("lab: disk/srv/work@web-1: failed: the file system /srv/work (work) is full");
    is_told("lab: disk/mnt/share@web-1: warning");
    let socket = lab.sandbox.runtime().join("controller.sock");
    wait_for("the metric", PATIENCE, || {
        let metrics =
            lab.run(&["curl", "-sS", "--unix-socket", socket.to_str().unwrap(), "http://muster/metrics"]).stdout;
        metrics
            .contains(r#"muster_health{cluster="lab",kind="disk",name="srv/work@web-1",state="failed"} 1"#)
            .then_some(())
    });

    on_host(&lab, "systemctl stop share; rm /srv/work/*");
    shows("cannot be used: Transport endpoint is not connected");
    is_told("lab: disk/srv/work@web-1: healthy");
    assert_eq!(on_host(&lab, &identity), before);
    let log = lab.muster("logs").success();
    assert!(!log.stdout.contains("node/web-1") && !log.stdout.contains("reboot"), "{log}");
    controller.kill();

    lab.hosts.host("a1").cut_power();
    shows("when its node last answered: the file system /mnt/share");
    lab.hosts.host("a1").power_on();
}
