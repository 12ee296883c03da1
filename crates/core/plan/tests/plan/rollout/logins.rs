//! Which nodes get a new log-in, before and after their change.

use muster_plan::rollout::Event::{Confirmed, LockedOut, LoginTried, Preparing};
use muster_plan::rollout::{Rollout, is_harmless_path};

use super::{CHECKED, FAILED, add_node, begin, play, rules};

/// `files`: the harmless files of each node that has no other change.
fn writing(groups: &[&str], files: &[(&str, &str)]) -> Rollout {
    let mut rules = rules(groups);
    for (node, paths) in files {
        add_node(&mut rules, node).harmless_files = Some(paths.split(' ').map(str::to_owned).collect());
    }
    begin(rules)
}

#[test]
fn only_the_same_harmless_files_as_on_the_first_node_need_no_log_in() {
    let files = [("a-1", "/x /y"), ("a-2", "/x /y"), ("a-3", "/y"), ("a-4", "/x /z"), ("a-6", "/z"), ("b-1", "/x /y")];
    play(
        &mut writing(&["a-1 | a-2 a-3 a-4 a-5 | a-6", "b-1"], &files),
        &[
            ("a-1", Preparing, ""),
            ("a-1", CHECKED, "log in and confirm a-1"),
            ("a-1", Confirmed, ""),
            ("a-2", Preparing, ""),
            ("a-2", CHECKED, "confirm a-2"),
            ("a-3", CHECKED, "confirm a-3"),
            ("a-4", CHECKED, "log in and confirm a-4"),
            ("a-4", Confirmed, ""),
            ("a-5", CHECKED, "log in and confirm a-5"),
            ("a-6", CHECKED, "log in and confirm a-6"),
            ("b-1", CHECKED, "log in and confirm b-1"),
        ],
    );
}

#[test]
fn a_first_node_with_other_changes_proves_no_files() {
    let rows = [("a-1", Confirmed, ""), ("a-2", CHECKED, "log in and confirm a-2")];
    play(&mut writing(&["a-1 | a-2"], &[("a-2", "/x")]), &rows);
}

#[test]
fn other_edits_try_a_log_in_before_their_change() {
    play(
        &mut writing(&["a-1 | a-2"], &[]),
        &[
            ("a-1", Preparing, "log in to a-1"),
            ("a-1", LoginTried { works: false }, ""),
            ("a-1", CHECKED, "confirm a-1"),
            ("a-2", Preparing, "log in to a-2"),
            ("a-2", LoginTried { works: true }, ""),
            ("a-2", Preparing, ""),
            ("a-2", CHECKED, "log in and confirm a-2"),
            ("a-2", LockedOut, ""),
            ("a-2", FAILED, "revert a-2"),
        ],
    );
}

#[test]
fn a_revert_shows_whether_harmless_files_have_locked_the_owner_out() {
    let files = [("a-1", "/x"), ("a-2", "/x"), ("a-3", "/x")];
    let to_blame = [("a-1", LockedOut, "revert a-1"), ("a-1", LoginTried { works: true }, "")];
    play(&mut writing(&["a-1 | a-2 | a-3"], &files), &to_blame);

    play(
        &mut writing(&["a-1 | a-2 | a-3"], &files),
        &[
            ("a-1", LockedOut, "revert a-1"),
            ("a-1", LoginTried { works: false }, "apply a-1"),
            ("a-1", Preparing, ""),
            ("a-1", CHECKED, "confirm a-1"),
            ("a-1", LockedOut, ""),
            ("a-1", Confirmed, ""),
            // Nothing is proven yet, and this node is spared the revert.
            ("a-2", Preparing, "log in to a-2"),
            ("a-2", LoginTried { works: true }, ""),
            ("a-2", CHECKED, "log in and confirm a-2"),
            ("a-2", Confirmed, ""),
            ("a-3", Preparing, ""),
            ("a-3", CHECKED, "confirm a-3"),
        ],
    );
}

#[test]
fn harmless_paths_are_outside_all_that_a_log_in_uses() {
    for (is_harmless, paths) in [
        (true, "/etc/motd /etc/app.conf /etc/nginx/sites-enabled/shop /srv/www/index.html /var/lib/app/settings"),
        (false, "/home/ann/notes /root/notes /data/home/ann/notes /srv/ann/.ssh/config /srv/keys/authorized_keys"),
        (false, "/usr/local/bin/app /bin/sh /opt/app/run /srv/app/bin/run /lib64/libc.so.6 /srv/app/libapp.so.1"),
        (false, "/etc/ld.so.preload /etc/systemd/system/ssh.service.d/a.conf /etc/default/ssh /etc/cron.d/job"),
        (false, "/etc/ssh/sshd_config.d/a.conf /etc/pam.d/sshd /etc/security/access.conf /etc/nologin /run/nologin"),
        (false, "/etc/nsswitch.conf /etc/passwd /etc/shadow /etc/group /etc/sssd/sssd.conf /var/run/nologin"),
        (false, "/etc/sudoers /etc/sudoers.d/ops /etc/profile.d/a.sh /etc/bash.bashrc /etc/shells /etc/environment"),
        (false, "/etc/hosts.deny /etc/resolv.conf /etc/netplan/a.yaml /etc/NetworkManager/a /etc/nftables.conf"),
        (false, "/var/lib/extrausers/passwd /var/db/passwd.db /etc/yp.conf /etc/openvpn/a.conf /var/spool/cron/root"),
        (false, "/proc/sys/net/ipv4/ip_forward /etc/sysctl.d/a.conf /etc//ssh/sshd_config /srv/../etc/sudoers /"),
    ] {
        for path in paths.split(' ') {
            assert_eq!(is_harmless_path(path), is_harmless, "{path}");
        }
    }
}
