//! Certificates of named CAs on an existing host.

use crate::lab::Lab;

#[test]
fn a_host_that_leaves_keeps_no_key() {
    let lab = Lab::new(1);
    lab.describe("hosts: [a1], certificates: { www: { ca: lab, path: /etc/lab/tls } }");
    lab.muster("ca create lab").success();
    lab.muster("up --yes").success();
    lab.hosts.run("a1", "test -s /etc/lab/tls/key.pem && echo mine > /etc/lab/notes");
    lab.muster("down --yes").success();
    assert_eq!(lab.hosts.run("a1", "ls -A /etc/lab").trim(), "notes");
    assert_eq!(lab.muster("ca ls --json").success().json()["authorities"][0]["revoked"], 1);
}
