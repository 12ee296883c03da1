//! Hosts that accept only a password get a key.

use crate::lab::{Lab, assert_says};

const KEYS: &str = "cat /home/asked/.ssh/authorized_keys 2>/dev/null; true";

fn with_passwords(count: u8) -> Lab {
    let lab = Lab::new(count);
    for host in (1..=count).map(|number| format!("a{number}")) {
        let settings = r"Match User asked\n PasswordAuthentication yes\n AuthorizedKeysFile .ssh/authorized_keys\n";
        // sshd reads its settings again.
        lab.hosts.run(&host, &format!("printf '{settings}' >>/etc/ssh/sshd_config; kill -HUP $(cat /run/sshd.pid)"));
        lab.wait_login(&host);
    }
    lab
}

#[test]
#[ignore = "soak long"]
fn the_password_is_asked_once_and_a_key_is_installed() {
    let lab = with_passwords(2);
    lab.describe("hosts: ['asked@a[1-2]']");
    let (password, program) = (lab.hosts.password(), lab.sandbox.program().to_str().unwrap());
    let typed =
        |answer, command| lab.run(&["python3", "-c", include_str!("terminal.py"), answer, program, command, "--yes"]);
    assert_says(&lab.muster("up").exits(1), &["log-in refused", "in a terminal"]);
    assert_says(&typed("wrong", "up").exits(1), &["wrong password for the log-in"]);
    assert_says(&typed(password, "plan").success(), &["it accepts only a password, and gets your key"]);
    assert_eq!(lab.hosts.run("a1", KEYS), "");
    let up = typed(password, "up").success();
    assert!(up.stdout.matches("Password ").count() == 1 && !up.stdout.contains(password), "{up}");
    lab.run(&["grep", "-r", password, lab.sandbox.root().to_str().unwrap()]).exits(1);
    assert_says(&typed(password, "down").success(), &["remaining on a[1-2]: your key"]);
    assert!(lab.try_on("asked@a1", "true") && lab.try_on("asked@a2", "true"));
}

#[test]
fn the_password_can_be_a_secret_and_other_keys_stay() {
    let lab = with_passwords(1);
    lab.hosts
        .run("a1", "cd /home/asked; mkdir .ssh; printf 'ssh-rsa AAAA other' >.ssh/authorized_keys; chown -R asked .");
    let secrets = format!("secrets: {{ first: 'command:echo {}' }}", lab.hosts.password());
    lab.describe_with(&secrets, "password: first", "hosts: [asked@a1]");
    lab.muster("up").success();
    assert!(lab.hosts.run("a1", KEYS).starts_with("ssh-rsa AAAA other\nssh-ed25519 "));
    lab.muster("down --yes").success();
}

#[test]
fn the_installed_key_outlasts_a_power_cut() {
    let lab = Lab::used(1);
    lab.hosts.run("a1", "rm -r /home/asked/.ssh");
    let secrets = format!("secrets: {{ first: 'command:echo {}' }}", lab.hosts.password());
    lab.describe_with(&secrets, "password: first", "hosts: [a1]");
    lab.muster("up").success();

    lab.hosts.host("a1").cut_power();
    lab.hosts.host("a1").power_on();
    assert!(lab.hosts.run("a1", KEYS).starts_with("ssh-ed25519 "));
}
