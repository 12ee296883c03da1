//! The key `certificates` on sandbox nodes.

use muster_testkit::{PATIENCE, require_nodes, scenarios, wait_for};

use crate::Lab;

const CLUSTER: &str = r#"cluster: shop
healing: false
groups:
  web:
    count: 2
    cloud_init:
      users: [{ name: shop }]
      runcmd: ["test $(stat -Lc %U /etc/shop/tls/key.pem) = shop"]
    certificates:
      www: { ca: lab, path: /etc/shop/tls, names: ["{{ node.name }}.lab.example", "{{ node.address }}"], owner: shop, reload: "test ! -e /etc/broken && echo >> /etc/reloads" }
  client:
    certificates:
      lab: { ca: lab, type: trust, path: /etc/trust }
"#;

/// `get NODE FILE` prints a file; `check FILE` verifies a certificate with the files of the client.
const FUNCTIONS: &str = r#"
get() { muster exec "$1" -- cat "$2"; }
check() { strictly -CAfile <(get client-1 /etc/trust/ca.pem) -CRLfile <(get client-1 /etc/trust/crl.pem) "$@"; }
"#;

fn run(lab: &Lab, script: &str) {
    lab.run(&format!("{FUNCTIONS}{script}"));
}

fn cluster() -> Lab {
    require_nodes();
    let lab = Lab::new();
    lab.sandbox.write("cluster.yaml", CLUSTER);
    lab.run(
        "fails 1 'muster ca create lab' muster plan
        fails 1 'muster ca create lab' muster up
        test ! -e $XDG_STATE_HOME/muster/clusters/shop
        muster ca create lab
        says 'certificate www*on web-*from the CA lab' muster plan
        muster up
        muster plan --detailed-exitcode",
    );
    lab
}

scenarios! {
    "nodes.scenarios.md":
    mistakes_in_the_file_are_shown_at_their_place,
}

#[test]
fn revocations_reach_all_nodes_and_those_that_were_off_are_named() {
    run(
        &cluster(),
        r#"get web-1 /etc/shop/tls/cert.pem > first.pem
        says OK check -verify_hostname web-1.lab.example first.pem
        muster exec @web -- test ! -e /etc/reloads
        if grep -rqF "$(get web-1 /etc/shop/tls/key.pem | sed -n 3p)" "$XDG_STATE_HOME"/muster/*.db*; then exit 1; fi
        says 'certificate/www@web-1: healthy' muster explain certificate/www@web-1

        muster node stop web-2 --yes
        fails 3 'shop:web-2*stopped' muster ca revoke lab web-1.lab.example
        fails 2 revoked check first.pem
        get web-1 /etc/shop/tls/cert.pem > second.pem
        says OK check second.pem
        test "$(get web-1 /etc/reloads | wc -l)" = 1
        muster node start web-2
        test "$(get web-2 /etc/shop/tls/crl.pem)" = "$(muster ca crl lab)"

        muster node replace web-1 --yes
        fails 2 revoked check second.pem
        get web-2 /etc/shop/tls/cert.pem > removed.pem
        sed -i 's/count: 2/count: 1/' cluster.yaml
        muster up --yes
        fails 2 revoked check removed.pem

        get web-1 /etc/shop/tls/cert.pem > last.pem
        fails 1 shop muster ca rm lab --yes
        muster down --yes
        fails 1 revoked muster ca verify lab last.pem"#,
    );
}

#[test]
fn changes_are_planned_and_files_of_others_stay() {
    run(
        &cluster(),
        r"muster exec web-1 -- sh -c 'rm /etc/shop/tls/cert.pem; touch /etc/broken'
        says 'were changed' muster status
        fails 2 repair muster plan --detailed-exitcode
        fails 3 'web-1*reload ended with the exit code 1' muster up
        muster exec web-1 -- rm /etc/broken
        muster up
        test $(get web-1 /etc/reloads | wc -l) = 1

        muster exec client-1 -- sh -c 'mkdir /etc/other; echo mine > /etc/other/ca.pem'
        sed -i 's|/etc/trust|/etc/other|' cluster.yaml
        fails 3 'not written by Muster' muster up --yes
        test $(get client-1 /etc/other/ca.pem) = mine
        muster exec client-1 -- sh -ec 'test -s /etc/trust/ca.pem; mv /etc/other/ca.pem /etc/other/mine.pem'
        muster up
        muster exec client-1 -- test ! -e /etc/trust

        get web-1 /etc/shop/tls/cert.pem > dropped.pem
        sed -i '/ca: lab/d' cluster.yaml
        fails 64 --yes muster up
        muster up --yes
        muster exec @web -- test ! -e /etc/shop
        test $(muster exec client-1 -- ls -A /etc/other) = mine.pem
        fails 1 revoked muster ca verify lab dropped.pem
        muster plan --detailed-exitcode",
    );
}

#[test]
fn nodes_follow_a_rotation_and_agents_refuse_named_cas() {
    run(
        &cluster(),
        r"get web-1 /etc/shop/tls/cert.pem > old.pem
        muster ca rotate lab --overlap 0s
        get web-1 /etc/shop/tls/cert.pem > new.pem
        check old.pem new.pem
        muster ca rotate lab --finish
        fails 2 issuer check old.pem
        check new.pem
        cd=/etc/shop/tls
        fails 56 alert muster exec web-1 -- curl -sSk --cert $cd/cert.pem --key $cd/key.pem https://127.0.0.1:7374/v1/status",
    );
}

#[test]
fn an_expired_certificate_is_reported_and_renewed_by_up_and_by_the_controller() {
    let lab = cluster();
    lab.run("sed -i 's/owner: shop/&, lifetime: 10s/' cluster.yaml; muster up");
    let has_expired = || lab.sandbox.muster(&["explain", "certificate/www@web-1"]).stdout.contains("it has expired");
    wait_for("the end of the certificate", PATIENCE, || has_expired().then_some(()));
    let read = || lab.sandbox.muster(&["exec", "web-1", "--", "cat", "/etc/shop/tls/cert.pem"]).success().stdout;
    let expired = read();
    lab.run("says 'it has expired' muster up");
    let renewed = read();
    assert_ne!(renewed, expired);
    let controller = lab.serve(&[]);
    wait_for("a renewal", PATIENCE, || (read() != renewed).then_some(()));
    controller.kill();
}
