//! The key `certificates` on sandbox nodes.

use muster_testkit::{PATIENCE, require_nodes, scenarios, wait_for};

use crate::Lab;

scenarios! {
    "nodes.scenarios.md":
    mistakes_in_the_file_are_shown_at_their_place,
    the_plan_names_certificates_and_a_ca_that_is_missing,
    revocations_reach_all_nodes_and_those_that_were_off_are_named,
    changes_are_planned_and_files_of_others_stay,
    nodes_follow_a_rotation_and_agents_refuse_named_cas,
}

#[test]
fn an_expired_certificate_is_reported_and_renewed_by_up_and_by_the_controller() {
    require_nodes();
    let lab = Lab::new();
    lab.sandbox.write("cluster.yaml", include_str!("shop.yaml"));
    lab.run("muster ca create lab; muster up; muster plan --detailed-exitcode");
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
