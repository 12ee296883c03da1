//! Passwords come first, whatever the host's sudo says.

use muster_testkit::Imitation;

use super::{imitation, typed};
use crate::lab::{Lab, assert_says};

#[test]
fn a_host_with_only_a_password_sees_one_refused_log_in_and_sudo_may_have_any_wording() {
    let lab = Lab::used(1);
    lab.hosts.run("a1", "rm -r /home/asked/.ssh");
    lab.describe("hosts: [a1], recipe: baseline");
    let plan = typed(&lab, lab.hosts.password(), "plan").success();
    assert_says(&plan, &["Password to log in", "nginx (80/tcp)"]);
    // Not by unit: a line has none if its process has ended before the journal reads it.
    let refusals = "journalctl --sync; journalctl | grep -c 'by authenticating user'";
    assert_eq!(lab.hosts.run("a1", refusals), "1\n");

    lab.hosts.run("a1", "cp -r /home/plain/.ssh /home/asked; chown -R asked /home/asked");
    lab.replace_program("a1", "sudo", "exec /usr/bin/sudo \"$@\" 2>/dev/null");
    lab.describe("hosts: [a1]");
    assert_says(&lab.muster("up").exits(1), &["sudo_password"]);
    assert_says(&typed(&lab, "wrong", "up").exits(1), &["wrong password for `sudo`"]);
}

#[test]
#[ignore = "soak systems"]
fn the_visudo_of_sudo_rs_judges_rules_in_a_plan() {
    let lab = imitation(Imitation::Ubuntu2604, 1, &[super::SLURM]);
    lab.describe_used("hosts: [a1]");
    lab.muster("up --yes").success();
    lab.describe_used("hosts: [a1], users: { eva: { sudo: 'ALL=(ALL) NOPASSWD:ALL' } }");
    lab.muster("up --yes").success();
    assert_eq!(lab.hosts.run("a1", "runuser -u eva -- sudo -n id -u"), "0\n");
    lab.describe_used("hosts: [a1], users: { eva: { sudo: 'no rule' } }");
    assert_ne!(lab.muster("up --yes").code, 0);
}

#[test]
fn an_ending_finds_keys_through_wildcards_and_names_commands() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1]");
    lab.muster("up").success();
    lab.hosts.run(
        "a1",
        "mkdir /etc/ssh/keys; ssh-keygen -qt ed25519 -N '' -C eva@laptop -f /etc/ssh/keys/root-7
         printf '%s\\n' 'AuthorizedKeysFile /etc/ssh/keys/%u-*.pub' 'AuthorizedKeysCommand /usr/bin/directory' >>/etc/ssh/sshd_config",
    );
    assert_says(&lab.muster("access end eva --yes"), &["/usr/bin/directory"]);
    assert_eq!(lab.hosts.run("a1", "cat /etc/ssh/keys/root-7.pub"), "");
}
