//! Backdates the certificates of a cluster with a service, as if nobody had used it for months.

use muster_pki::{Authority, Validity};
use muster_testkit::assert_says;
use muster_testkit::services::NodeProcesses;
use muster_types::{SignedDuration, Timestamp};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::Lab;

const RENEW: &str = "curl -fsSk --cert /shared/operator.pem https://127.0.0.1:7374/v1/renew";

fn cluster() -> Lab {
    let lab = Lab::new();
    lab.describe("count: 3", "healing: false\nservices: { writer: { command: [/shared/writer] } }");
    lab.muster("up").success();
    lab
}

/// Gives the nodes and the owner the certificates that they would have got this many days ago.
fn age(lab: &Lab, days: i64) {
    let then = Timestamp::now() - SignedDuration::from_hours(24 * days);
    let pki = lab.sandbox.documents().at("clusters/ha/pki");
    let authority = Authority::open(&pki, &"ha".parse().unwrap()).unwrap().unwrap();
    let operator = authority.operator().unwrap();
    lab.sandbox.write("shared/operator.pem", &format!("{}{}", operator.certificate_pem, operator.key_pem.expose()));
    for node in ["n-1", "n-2", "n-3"] {
        let offer = lab.shell(node, RENEW).success().any_json();
        let signed =
            authority.sign_node_for(offer["csr"].as_str().unwrap(), &node.parse().unwrap(), Validity::days(then, 30));
        lab.sandbox.write(&format!("shared/{node}.json"), &json!({ "certificate": signed.unwrap() }).to_string());
        lab.shell(node, &format!("{RENEW} -H content-type:application/json -d @/shared/{node}.json")).success();
    }
    assert_ne!(authority.operator_at("owner", then).unwrap().certificate_pem, operator.certificate_pem);
}

#[test]
#[ignore = "soak long"]
fn without_a_controller_any_command_renews_certificates() {
    let mut lab = cluster();
    for days in [25, 31, 400] {
        age(&lab, days);
        assert_eq!(lab.shell("n-2", "hostname").success().stdout, "n-2\n");
        assert_says(&lab.muster("status"), "Renewed the certificate of n-[1,3].");
        assert!(lab.muster("status --json").json()["renewed"].is_null());
    }
    let old = lab.storage.current();
    let node = NodeProcesses::of(&lab.sandbox, &old.node);
    age(&lab, 401);
    node.signal(Signal::SIGKILL, |_, _| true);
    assert_ne!(lab.storage.successor(&old).node, old.node, "failover needs no valid certificate");
    lab.muster("up").success();
    lab.muster("service stop writer").success();
}

#[test]
fn the_controller_renews_certificates() {
    let lab = cluster();
    for days in [31, 400] {
        age(&lab, days);
        let controller = lab.serve(&[]);
        let end = lab.metric(r#"muster_deadline_timestamp_seconds{cluster="ha",kind="certificate",name="nodes"}"#);
        assert!(end > Timestamp::now().as_second() + 29 * 86_400);
        assert_eq!(lab.metric(r#"muster_cluster_nodes{cluster="ha",phase="ready"}"#), 3);
        lab.metric(r#"muster_health{cluster="ha",kind="service",name="writer",state="healthy"}"#);
        controller.kill();
    }
}

#[test]
fn a_renewal_that_fails_is_a_warning_while_the_node_still_works() {
    let lab = cluster();
    // The agent cannot replace a folder. It gets one as soon as it has stored the old certificate.
    let block = "cd /var/lib/muster; touch /tmp/waits; until test -e /shared/block; do sleep 0.1; done; rm identity.json; mkdir identity.json";
    let blocking = lab.sandbox.start(&["exec", "n-1", "--", "sh", "-c", block]);
    lab.until("n-1", "test -e /tmp/waits");
    age(&lab, 25);
    lab.sandbox.write("shared/block", "");
    blocking.wait().success();
    assert_says(&lab.muster("status"), "about to expire on n-1, and not renewed");
    assert_says(&lab.muster("up").success(), "its certificate was not renewed");
    lab.shell("n-1", "rmdir /var/lib/muster/identity.json").success();
    assert_says(&lab.muster("explain certificate/nodes").success(), "certificate/nodes: healthy");
}

#[test]
fn the_certificate_of_a_replaced_machine_is_refused_between_nodes() {
    let mut lab = cluster();
    let identity = lab.shell("n-3", "cat /var/lib/muster/identity.json").success().any_json();
    lab.sandbox.write("shared/old.pem", &["certificate", "key"].map(|part| identity[part].as_str().unwrap()).concat());
    let refusals = || {
        lab.shell("n-2", "openssl s_client -cert /shared/old.pem -connect n-1:7378 </dev/null");
        lab.muster("logs n-1 --console").success().stdout.contains("refused the certificate of a replaced machine")
    };
    assert!(!refusals());
    lab.muster("node replace n-3 --yes").success();
    muster_testkit::wait_for("the refusal", muster_testkit::PATIENCE, || refusals().then_some(()));
    assert_says(&lab.muster("explain voters/quorum").success(), "healthy");
    lab.muster("service move writer n-3").success();
    assert_eq!(lab.storage.current().node, "n-3");
}
