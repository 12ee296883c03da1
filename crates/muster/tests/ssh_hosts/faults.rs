//! Faults of single hosts: each is named with its cause and its fix, and the other hosts continue.

use muster_testkit::wait_for;

use crate::lab::{Lab, PATIENCE, TRACES, assert_says};

#[test]
#[ignore = "soak long"]
fn hosts_with_faults_are_named_and_the_others_become_ready() {
    let lab = Lab::new(12);
    let _undo = lab.change_host_key(3);
    lab.hosts.run("a2", ": >/etc/ssh/authorized");
    lab.hosts.run("a4", "mount -t tmpfs -o size=1M tmpfs /usr/local");
    lab.hosts.run("a5", "mount -t tmpfs -o ro tmpfs /var");
    lab.hosts.run("a6", "rm /usr/bin/sudo");
    lab.replace_program("a7", "date", "exec /usr/bin/date -d '+1 hour' \"$@\"");
    lab.hosts.run("a8", "mount --bind /usr/local /usr/local; mount -o remount,bind,noexec /usr/local");
    lab.hosts.run("a9", "mount -t tmpfs -o size=4k tmpfs /var/lib; echo >/var/lib/full");
    lab.hosts.run("a10", "mount -t tmpfs -o noexec tmpfs /tmp");
    lab.hosts.run("a11", r"printf 'echo Gr\374ezi\n' >>/home/admin/.bashrc");
    let hosts = "hosts: [asked@a1, 'a[2-5]', plain@a6, 'a[7-10]', admin@a11, csh@a12]";
    lab.describe_with("secrets: { sudo: 'command:echo not the password' }", "sudo_password: sudo", hosts);
    assert_says(&lab.muster("plan").success(), &["cannot use a2: log-in refused"]);
    let up = lab.muster("up").exits(3);
    for cause_and_fix in [
        ["a1: wrong password for `sudo`", "sudo -v"],
        ["a2: log-in refused", "ssh-add"],
        ["a3: the host key has changed", "ssh-keygen -R"],
        ["a4: disk full", "df -h"],
        ["a5: read-only file system", "dmesg"],
        ["a6: the account is not root, and there is no `sudo`", "log in as root"],
        ["a7: the clock is wrong", "timedatectl"],
        ["a8: the agent's file system does not allow running programs", "noexec"],
        ["a9: disk full", "df -h"],
    ] {
        assert_says(&up, &cause_and_fix);
    }
    lab.muster("exec web-[10-12] -- true").success();
    lab.muster("down --yes").success();
    for host in ["a4", "a8", "a12"] {
        assert_eq!(lab.hosts.run(host, TRACES), "", "{host}");
    }
}

#[test]
#[ignore = "soak long"]
fn changes_of_hosts_are_reported_as_what_they_are() {
    let lab = Lab::new(4);
    lab.describe("hosts: ['a[1-4]']");
    lab.muster("up").success();
    let undo = lab.change_host_key(1);
    lab.take_offline("a2");
    lab.hosts.run("a3", "sh /var/lib/muster-host/remove");
    lab.hosts.run("a4", "echo 1 >/proc/sys/net/ipv4/conf/eth0/promote_secondaries; ip addr add 10.91.0.99/24 dev eth0");
    let config = fs_err::read_to_string(lab.hosts.config()).unwrap();
    fs_err::write(lab.hosts.config(), config.replace("10.91.0.14", "10.91.0.99\n  HostKeyAlias 10.91.0.14")).unwrap();
    lab.hosts.run("a4", "ip addr del 10.91.0.14/24 dev eth0");
    let expected = [
        "a1: the host key has changed",
        "a2: host unreachable",
        "a3 was reinstalled",
        "a4 has a new address, 10.91.0.99 instead of 10.91.0.14",
    ];
    assert_says(&lab.muster("status").exits(3), &expected);
    undo();
    assert_says(&lab.muster("up --yes").exits(3), &["a3 was reinstalled", "a2: host unreachable"]);
    lab.muster("exec web-[1,3,4] -- true").success();
    lab.bring_online("a2");
    lab.muster("up").success();
    wait_for("the new address in the gossip", PATIENCE, || {
        lab.muster("gossip members").stdout.contains("10.91.0.99").then_some(())
    });
}
