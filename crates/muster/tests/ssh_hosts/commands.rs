//! Commands on hosts without a cluster, an agent or anything else left there.

use muster_testkit::{Sandbox, SshHosts};

use crate::lab::{Lab, assert_says};

#[test]
fn a_command_runs_on_every_host_and_each_is_accounted_for() {
    let hosts = SshHosts::new(3, 2);
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    let config = hosts.config().display().to_string();
    let exec = |hosts: &str, words: &[&str]| {
        let start = ["exec", "--ssh-config", &config, "--hosts", hosts, "--"];
        sandbox.muster(&[&start, words].concat())
    };
    let all = exec("a[1-3],csh@b1,admin@b2", &["sh", "-c", "hostname; echo \"it's $0\" >&2", "!"]).success();
    let mut lines: Vec<&str> = all.stdout.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["a1        a1", "a2        a2", "a3        a3", "admin@b2  b2", "csh@b1    b1"], "{all}");
    assert_eq!(all.stderr.matches("it's !").count(), 5, "{all}");

    let one = exec("a1", &["sh", "-c", "printf 'no end'; exit 255"]).exits(255);
    assert_eq!((one.stdout.as_str(), one.stderr.as_str()), ("no end", ""));
    let some = exec("a1,a2:23,a9", &["true"]).exits(3);
    assert!(some.stderr.contains("a2:23: host unreachable"), "{some}");
    assert!(some.stderr.contains("a9: unknown host name"), "{some}");
    assert!(some.stderr.contains("1 of 3 succeeded"), "{some}");
    let late = exec("a1", &["--timeout"]).exits(127);
    assert!(late.stderr.contains("not found"), "{late}");
}

#[test]
fn files_are_copied_to_hosts_and_back() {
    let hosts = SshHosts::new(2, 1);
    let _inside = hosts.enter();
    let sandbox = Sandbox::new(crate::program());
    let config = hosts.config().display().to_string();
    sandbox.write("tool/run.sh", "#!/bin/sh\necho it runs\n");
    let copy = |words: &[&str]| sandbox.muster(&[&["copy", "--ssh-config", &config, "--hosts"], words].concat());
    copy(&["tool", "a[1-2],admin@b1:~/tool"]).success();
    assert_eq!(
        hosts.run("b1", "cat /home/admin/tool/run.sh; ls -A /home/admin | grep copy; true"),
        "#!/bin/sh\necho it runs\n"
    );
    copy(&["a[1-2]:/etc/hostname", "names"]).success();
    assert_eq!(fs_err::read_to_string(sandbox.work().join("names/a2/hostname")).unwrap(), "a2\n");
    let partly = copy(&["tool", "a1,a9:/srv/"]).exits(3);
    assert!(partly.stderr.contains("a9: unknown host name"), "{partly}");
}

/// Runs a script here in which `muster` uses the hosts of the lab.
fn script(lab: &Lab, text: &str) -> muster_testkit::Output {
    let (config, program) = (lab.hosts.config(), lab.sandbox.program().display());
    let start = format!("set -e; export MUSTER_SSH_CONFIG={}; muster() {{ {program} \"$@\"; }}", config.display());
    lab.run(&["sh", "-c", &format!("{start}\n{text}")])
}

#[test]
fn every_host_reads_all_of_a_pipe() {
    let lab = Lab::on(SshHosts::new(2, 0));
    let text = "head -c 300000 /dev/zero | muster exec --parallel 1 --hosts a1,a2 -- wc -c
                echo one | muster exec --hosts csh@a1 -- cat
                yes | muster exec --hosts a1 -- head -n 1
                (ulimit -Sn 20; muster exec --hosts 'a[1-2],plain@a[1-2]' -- true)
                echo unread | muster exec -n --hosts a1 -- cat";
    assert_eq!(script(&lab, text).success().stdout, "a1  300000\na2  300000\none\ny\n");
}

#[test]
fn copies_keep_modes_and_times_and_folders_that_exist_keep_theirs() {
    let lab = Lab::on(SshHosts::new(2, 0));
    lab.hosts.run("a2", "/usr/bin/busybox --install -s /usr/local/bin; ln -sf /usr/bin/busybox /bin/sh");
    let text = r#"mkdir -p site/'a b'/empty site/fixed back; chmod 711 back
        echo text >"site/a b/.it's"; echo run >site/fixed/run; ln -s fixed/run site/link
        chmod 751 site/fixed/run; chmod 555 site/fixed; find site ! -type l -exec touch -d 2020-02-02 {} +
        list() { (cd "$1"; find . -mindepth 1 \( -type l -printf '%p %l\n' -o -printf '%p %m %TF\n' \) | sort); }
        for host in plain@a1 a2; do
            muster copy --hosts site $host:/tmp/site
            muster copy --hosts $host:/tmp/site/. back
            test "$(list site)" = "$(list back)"
            rm -r back/*
        done
        muster copy --hosts site 'a[1-2]:/tmp'
        muster copy --hosts a1:/tmp/link .
        stat -c %a back; cat link"#;
    assert_eq!(script(&lab, text).success().stdout, "711\nrun\n");
    for host in ["a1", "a2"] {
        assert_eq!(lab.hosts.run(host, "stat -c %a /tmp; ls -A /tmp"), "1777\na b\nfixed\nlink\nsite\n");
    }
}

#[test]
fn copies_show_their_progress_and_name_their_faults() {
    let lab = Lab::on(SshHosts::new(3, 0));
    lab.hosts.run("a2", "mount -t tmpfs -o size=64k tmpfs /srv");
    lab.hosts.run("a3", "touch /srv/file /tmp/mounted; mount --bind /tmp/mounted /srv/file");
    let sent = script(&lab, "seq 150000 >file; muster copy --bwlimit 500 --hosts file 'a[1-3]:/srv/'").exits(3);
    assert_says(&sent, &["of 3 machines done", "a2: /srv/file: the server cannot write", "2 of 3 machines"]);
    assert_eq!(lab.hosts.run("a3", "tail -n 1 /tmp/mounted; find /srv -name '.muster*'"), "150000\n");
    let denied = script(&lab, "muster copy --hosts plain@a2:/etc/shadow .").exits(1);
    assert_says(&denied, &["permission denied"]);
}
