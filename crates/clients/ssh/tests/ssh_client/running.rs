//! Scripts, rights and connections.

use std::net::SocketAddr;

use futures_util::future::join_all;
use muster_provider::{Dialer as _, Login};
use muster_ssh::{Problem, SshDialer, Target};
use muster_testkit::PATIENCE;
use muster_types::Redacted;
use tokio::io::AsyncReadExt as _;

use crate::{Lab, user};

#[tokio::test]
async fn scripts_run_whatever_the_log_in_shell_is() {
    let place = Lab::new(1, 0);
    for account in ["root", "admin", "csh", "plain"] {
        let session = place.client.connect(&user(account, "a1")).await.unwrap();
        let output = session.run("id -un; echo 'it'\"'\"'s $HOME!' >&2; exit 255").await.unwrap();
        assert_eq!(output.code, 255, "{account}: {output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{account}\n"));
        assert!(output.stderr.ends_with("it's $HOME!\n"), "{account}: {output:?}");
    }
    // More at once than sshd allows in one connection.
    let session = place.client.connect(&Target::new("a1")).await.unwrap();
    let scripts: Vec<String> = (0..30).map(|number| format!("echo {number}")).collect();
    let texts = join_all(scripts.iter().map(async |script| session.run(script).await.unwrap().text().unwrap())).await;
    assert_eq!(texts, (0..30).map(|number| format!("{number}\n")).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_new_log_in_becomes_root_or_tells_why_not() {
    let place = Lab::new(1, 1);
    let anew = async |account: &str, host: &str| {
        let target = user(account, host);
        let resolved = place.client.resolve(&target).await.unwrap();
        place.client.become_root_anew(&target, &resolved).await.map_err(|error| error.problem)
    };
    for (account, host) in [("root", "a1"), ("admin", "a1"), ("csh", "a1"), ("admin", "b1")] {
        assert_eq!(anew(account, host).await, Ok(Login::Complete), "{account}@{host}");
    }
    assert_eq!(anew("asked", "a1").await, Ok(Login::SudoWantsPassword));
    assert_eq!(anew("nobody-there", "a1").await, Err(Problem::Denied));

    place.hosts.run("a1", "chmod u-s /usr/bin/sudo; usermod --shell /bin/false plain");
    let refused = anew("admin", "a1").await;
    assert!(matches!(&refused, Ok(Login::WithoutRoot(reason)) if reason.contains("may not use `sudo`")), "{refused:?}");
    assert_eq!(anew("plain", "a1").await, Err(Problem::NoShell));
}

#[tokio::test]
async fn root_is_reached_with_and_without_a_password() {
    let place = Lab::new(1, 0);
    let password = Redacted::new(place.hosts.password().to_owned());
    for (account, password) in [("root", None), ("admin", None), ("csh", None), ("asked", Some(&password))] {
        let session = place.client.connect(&user(account, "a1")).await.unwrap();
        let root = session.as_root(password).await.unwrap_or_else(|error| panic!("{account}: {error}"));
        assert_eq!(root.run("id -u; cat").await.unwrap().text().unwrap(), "0\n", "{account}");
    }
    let wrong = Redacted::new("wrong".to_owned());
    for (account, password, problem) in [
        ("asked", None, Problem::SudoPassword),
        ("asked", Some(&wrong), Problem::SudoPasswordWrong),
        ("plain", Some(&password), Problem::SudoPasswordWrong),
    ] {
        let session = place.client.connect(&user(account, "a1")).await.unwrap();
        let Err(error) = session.as_root(password).await else { panic!("{account} became root") };
        assert_eq!(error.problem, problem, "{error}");
    }
    place.hosts.run("a1", "mv /usr/bin/sudo /usr/bin/was-sudo");
    let session = place.client.connect(&user("plain", "a1")).await.unwrap();
    assert_eq!(session.as_root(None).await.err().map(|error| error.problem), Some(Problem::NoSudo));
}

#[tokio::test]
async fn hosts_behind_a_jump_host_share_its_connection() {
    let place = Lab::new(0, 3);
    let targets: Vec<Target> = (1..=3).map(|number| Target::new(format!("b{number}"))).collect();
    let sessions = join_all(targets.iter().map(|target| place.client.connect(target))).await;
    let sessions: Vec<_> = sessions.into_iter().map(Result::unwrap).collect();
    for (number, session) in (1..).zip(&sessions) {
        assert_eq!(session.run("hostname").await.unwrap().text().unwrap(), format!("b{number}\n"));
        assert_eq!(session.address(), Some(format!("10.92.0.1{number}").parse().unwrap()));
    }
    // Connections to port 22 that are established, by the kernel's table.
    let gate = sessions[0].jump().unwrap();
    let count =
        gate.run("grep -c ':0016 0100*5B0A:.* 01 \\|0200*5B0A:0016 [0-9A-F]*:[0-9A-F]* 01' /proc/net/tcp").await;
    assert_eq!(count.unwrap().text().unwrap(), "1\n");

    let dialer = SshDialer::new(gate.clone());
    let mut stream = dialer.connect("10.92.0.12:22".parse::<SocketAddr>().unwrap()).await.unwrap();
    let mut banner = [0; 8];
    stream.read_exact(&mut banner).await.unwrap();
    assert_eq!(&banner, b"SSH-2.0-");
    let refused = dialer.connect("10.92.0.12:23".parse::<SocketAddr>().unwrap()).await.unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    dialer.ping("10.92.0.12".parse().unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_connection_ends_with_its_last_session() {
    let place = Lab::new(1, 0);
    let count = "ls /proc/*/exe -l 2>/dev/null | grep -c sshd";
    let alone = place.hosts.run("a1", count);
    let session = place.client.connect(&Target::new("a1")).await.unwrap();
    let again = place.client.connect(&Target::new("a1")).await.unwrap();
    drop(session);
    assert!(again.run("true").await.is_ok());
    assert_ne!(place.hosts.run("a1", count), alone);
    drop(again);
    muster_testkit::wait_for("the connection to end", PATIENCE, || {
        (place.hosts.run("a1", count) == alone).then_some(())
    });
}

#[tokio::test]
async fn scripts_share_a_shell_but_neither_its_state_nor_its_rights() {
    let place = Lab::new(1, 0);
    let session = place.client.connect(&user("admin", "a1")).await.unwrap();
    let text = async |script| session.run(script).await.unwrap().text().unwrap();
    let shell = text("cd /tmp; word=set; echo $$; echo noise >&2").await;
    assert!(session.run("if '").await.is_err());
    let next = session.run("echo $PWD$word $$").await.unwrap();
    assert_eq!((next.stderr.clone(), next.text().unwrap()), (String::new(), format!("/home/admin {shell}")));
    assert_eq!(text("yes | head -c 1000001").await.len(), 1_000_001);

    place.hosts.run("a1", &format!("kill -KILL {shell}"));
    assert_eq!(text("echo once >>count; cat count").await, "once\n");
    // The output of a cancelled script must not reach the next one.
    tokio::time::timeout(std::time::Duration::from_millis(100), text("sleep 2; echo late")).await.ok();
    let root = session.as_root(None).await.unwrap();
    assert_eq!(root.run("id -un").await.unwrap().text().unwrap() + &text("id -un").await, "root\nadmin\n");
}
