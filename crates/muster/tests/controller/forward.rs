//! Connections to a port that listens only on a node's loopback address, from this machine and through a controller.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};

use muster_testkit::{PATIENCE, Sandbox, require_nodes};
use serde_json::Value;

use crate::{Serving, new_sandbox, utf8};

/// Answers with the reversed input when that has ended.
const SERVER: &str = "import os, socket
server = socket.create_server(('127.0.0.1', 7000))
if os.fork(): raise SystemExit
os.setsid(); os.closerange(0, 3)
while True:
    with server.accept()[0] as client: client.sendall(client.makefile('rb').read()[::-1])";

fn forwards(sandbox: &Sandbox) {
    let mut forward = sandbox.start(&["forward", "web-1", "0:7000", "0:7001", "--jsonl"]);
    let line = forward.wait_line(PATIENCE, |_| true).unwrap_or_else(|| panic!("{}", forward.stderr()));
    let ports: Value = serde_json::from_str(&line).unwrap();
    let exchange = |index: usize, data: &[u8]| {
        let mut stream = TcpStream::connect(ports["forwards"][index]["listens"].as_str().unwrap()).unwrap();
        stream.write_all(data).and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        answer
    };
    let data: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    assert!(exchange(0, &data).iter().eq(data.iter().rev()));
    assert!(exchange(1, b"").is_empty());
    let is_said = || forward.stderr().contains("web-1: nothing listens on port 7001").then_some(());
    muster_testkit::wait_for("the reason", PATIENCE, is_said);
    forward.kill();
}

#[test]
fn loopback_ports_are_reached_by_operators_only() {
    require_nodes();
    let (sandbox, other) = (new_sandbox(), new_sandbox());
    sandbox.write("cluster.yaml", "cluster: demo\ngroups: { web: { count: 1 } }\n");
    sandbox.muster(&["up"]).success();
    sandbox.muster(&["exec", "web-1", "--", "/usr/bin/python3", "-c", SERVER]).success();
    forwards(&sandbox);

    let serving = Serving::start(&sandbox, &[]);
    let sign_in = |role: &str| {
        let token = other.write(role, &sandbox.muster(&["operator", "add", role, "--role", role]).success().stdout);
        let words = ["--server", &serving.address, "--fingerprint", &serving.fingerprint, "--token-file", utf8(&token)];
        other.muster(&[&["context", "add", role], &words[..]].concat()).success();
    };
    sign_in("operate");
    forwards(&other);
    assert!(sandbox.muster(&["audit"]).success().stdout.contains("forward web-1"));
    assert_eq!(other.muster(&["node", "inventory"]).success().any_json()["web"]["hosts"][0], "web-1");
    sign_in("read");
    for line in [
        "forward web-1 0:7000",
        "forward web-1 --stdio 7000",
        "desktop web-1",
        "desktop web-1 --stdio",
        "logs web-1 --journal",
        "node inventory",
    ] {
        other.muster(&line.split(' ').collect::<Vec<_>>()).exits(77);
    }
    serving.end();
}
