//! Checks that the used hosts of the testkit behave and fail as real ones do, with a cluster on them.

use std::net::Ipv4Addr;

use muster_testkit::{Package, wait_for};

use crate::lab::{Lab, PATIENCE};

const SERVICES_ANSWER: &str = "curl -fsS localhost | grep nginx && runuser -u postgres -- psql -c 'select 1'";

#[test]
fn services_answer_and_updates_arrive() {
    let lab = Lab::used(1);
    let host = lab.hosts.host("a1");
    host.console(SERVICES_ANSWER).success();
    assert_eq!(lab.hosts.run("a1", "systemctl --failed --no-legend"), "");
    assert_eq!(lab.hosts.run("a1", "ip route | cut -d ' ' -f 1"), "10.91.0.0/24\n");
    assert_eq!(lab.run(&["sh", "-c", "ip route | cut -d ' ' -f 1"]).stdout, "10.91.0.0/24\n");

    assert!(!lab.try_on("root@a1", "true"));
    assert!(!lab.try_on("a1", "sudo -n true"));
    assert!(lab.try_on("a1", &format!("echo {} | sudo -S true", lab.hosts.password())));

    for (version, command) in [("1", "install report"), ("2", "upgrade")] {
        let program = format!("#!/bin/sh\necho {version}\n");
        let files = [("/usr/bin/report", program.as_str())];
        lab.hosts.repository().add("report", &Package { version, files: &files, ..Package::default() });
        lab.hosts.run("a1", &format!("apt-get update && apt-get -y {command}"));
        assert_eq!(lab.hosts.run("a1", "report").trim(), version);
    }

    lab.hosts.run("a1", "echo '@reboot root touch /run/by-cron' >/etc/cron.d/job && nft add table inet until_reboot");
    host.reboot();
    wait_for("the job of cron", PATIENCE, || (host.console("test -e /run/by-cron").code == 0).then_some(()));
    assert_eq!(lab.hosts.run("a1", "nft list ruleset"), "");
    host.console(SERVICES_ANSWER).success();
}

#[test]
#[ignore = "soak long"]
fn a_power_cut_loses_what_was_not_flushed_but_not_the_node() {
    let lab = Lab::used(1);
    let host = lab.hosts.host("a1");
    lab.hosts.run("a1", "rm -r /usr/local/lib/muster");
    lab.describe_used("hosts: [a1], files: { /etc/motd: hello }");
    lab.muster("up --yes").success();

    lab.hosts.run("a1", "echo saved >/srv/flushed && sync /srv/flushed /srv && echo lost >/srv/cached");
    host.cut_power();
    assert_ne!(host.console("true").code, 0);
    host.power_on();
    assert_eq!(host.console("cat /srv/flushed /srv/cached").stdout, "saved\n");

    let files = "/var/lib/muster-host /var/lib/muster/address /var/lib/muster/bootstrap.json /usr/local/lib/muster";
    assert_eq!(lab.hosts.run("a1", &format!("find {files} -type f -empty; cat /etc/motd")), "hello");
    lab.hosts.run("a1", "systemctl is-active muster-agent");
    assert!(!lab.muster("up --yes").success().stderr.contains("replace"));
}

#[test]
fn disks_fill_up_and_vanish() {
    let lab = Lab::used(1);
    let host = lab.hosts.host("a1");
    for folder in ["/data", "/srv"] {
        let write = format!("head -c 1M /dev/zero >{folder}/new");
        host.fill(folder);
        assert!(host.console(&write).stderr.contains("No space left"));
        host.console(&format!("rm {folder}/filler && {write}")).success();
    }

    host.detach_disk();
    assert!(host.console("cat /data/measurements").stderr.contains("Input/output error"));
    host.reboot();
    assert_eq!(lab.hosts.run("a1", "ls /data"), "");
    host.attach_disk();
    assert_eq!(lab.hosts.run("a1", "mount /data && cat /data/measurements"), "the only copy\n");
}

#[test]
fn a_reinstalled_host_keeps_only_its_address_and_its_data_disk() {
    let lab = Lab::used(2);
    let host = lab.hosts.host("a1");
    host.set_address(Ipv4Addr::new(10, 91, 0, 77));
    assert!(lab.try_on("a1", "test $(hostname -I) = 10.91.0.77"));
    let machine_id = lab.hosts.run("a1", "touch /srv/old /data/new && sync -f /srv /data && cat /etc/machine-id");

    host.reinstall();
    assert!(!lab.try_on("a1", "true"), "its key is another one");
    host.accept_host_key();
    assert!(lab.try_on("a1", "test -e /data/new && test ! -e /srv/old"));
    assert_ne!(lab.hosts.run("a1", "cat /etc/machine-id"), machine_id);
    lab.hosts.run("a2", "curl -fsS 10.91.0.77");

    host.console("poweroff");
    wait_for("the end of the host", PATIENCE, || (!host.is_on()).then_some(()));
}
