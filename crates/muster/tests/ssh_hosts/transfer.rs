//! The way of the program to hosts: one upload, then from host to host.

use muster_testkit::{SshHosts, wait_for};

use crate::lab::{GO_OFFLINE, Lab, PATIENCE, TRACES, assert_says};

#[test]
#[ignore = "soak long"]
fn the_program_is_uploaded_once_and_passed_on_with_any_client() {
    let lab = Lab::on(SshHosts::new(4, 0));
    let names = ["a1", "a2", "a3", "a4"];
    lab.hosts.run("a2", "rm -f /usr/bin/curl");
    for host in ["a3", "a4"] {
        lab.hosts.run(host, "rm -f /usr/bin/curl /usr/bin/wget");
    }
    for host in names {
        let upload = "case $(readlink /proc/$$/fd/1) in */.muster.[0-9]*) [ $(ulimit -f) != unlimited ] || touch /srv/uploaded ;; esac";
        lab.replace_program(host, "cat", &format!("{upload}; exec /bin/cat \"$@\""));
    }
    lab.describe("hosts: ['a[1-4]']");
    let up = lab.muster("up").success();
    let uploads = names.iter().filter(|host| lab.try_on(host, "test -e /srv/uploaded")).count();
    // Hosts wait 20 s for each other.
    assert!(uploads > 0 && uploads as u64 <= 1 + up.elapsed.as_secs() / 20, "{uploads} uploads: {up}");
    assert!(!names.iter().any(|host| lab.try_on(host, "pgrep -f 'serve-[p]rogram'")));
}

#[test]
#[ignore = "soak long"]
fn wrong_downloads_and_lost_hosts_do_not_stop_the_others() {
    let lab = Lab::on(SshHosts::new(3, 0));
    for host in ["a1", "a2"] {
        lab.replace_program(host, "curl", if host == "a1" { "echo another program" } else { "exec yes" });
    }
    for name in ["curl", "openssl"] {
        lab.replace_program("a3", name, &format!("head -c 100000; {GO_OFFLINE}; sleep 600"));
    }
    lab.describe("hosts: ['a[1-3]']");
    assert_says(&lab.muster("up").exits(3), &["a3: host unreachable", "switched on"]);
    lab.muster("exec web-[1-2] -- true").success();
    lab.bring_online("a3");
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a3", TRACES), "");
}

#[test]
fn a_slow_upload_begins_again_with_compression() {
    let lab = Lab::on(SshHosts::new(1, 0));
    let stall = "case $(readlink /proc/$$/fd/1) in */.muster.[0-9]*) sleep 8 ;; esac";
    lab.replace_program("a1", "cat", &format!("{stall}; exec /bin/cat \"$@\""));
    lab.replace_program("a1", "gzip", "touch /srv/packed; exec /bin/gzip \"$@\"");
    lab.hosts.run("a1", "echo MaxSessions 2 >>/etc/ssh/sshd_config");
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    assert_eq!(lab.hosts.run("a1", "test -e /srv/packed && ls /usr/local/lib/muster"), "muster\nsupervise\n");
}

#[test]
#[ignore = "soak long"]
fn a_plan_runs_the_program_in_spite_of_noexec_and_leaves_nothing() {
    const COPIES: &str =
        "ls -A /usr/local/lib | grep muster; ls -l /proc/[0-9]*/fd 2>/dev/null | grep '[.]muster[.]'; true";
    let lab = Lab::on(SshHosts::new(1, 0));
    lab.hosts.run("a1", "for folder in /home /run /tmp /var/tmp; do mount --bind $folder $folder; mount -o remount,bind,noexec $folder; done");
    lab.hosts.run("a1", "echo theirs >/etc/motd; mkdir /srv/folder");
    let upload = "case $(readlink /proc/$$/fd/0) in pipe:*) case $(readlink /proc/$$/fd/1) in \
                  *muster.new.* | */.muster.[0-9]*) echo >>/srv/uploads ;; esac ;; esac";
    lab.replace_program("a1", "cat", &format!("{upload}; exec /bin/cat \"$@\""));
    let leaves_nothing = || {
        wait_for("the end of the copy", PATIENCE, || lab.hosts.run("a1", COPIES).is_empty().then_some(()));
        assert_eq!(lab.hosts.run("a1", TRACES), "");
    };

    // Only the program can know that a folder is in the way.
    lab.describe("hosts: [a1], files: { /srv/folder: text }");
    assert_says(&lab.muster("up --yes"), &["/srv/folder", "nothing was changed"]);
    leaves_nothing();
    lab.describe("hosts: [a1], files: { /etc/motd: ours }");
    assert_says(&lab.muster("plan --diff").success(), &["replaces /etc/motd", "-theirs"]);
    leaves_nothing();

    lab.hosts.run("a1", "rm /srv/uploads");
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a1", "cat /etc/motd; wc -l </srv/uploads"), "ours1\n");
}
