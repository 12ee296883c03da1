//! New keys and renewed certificates for the CAs of clusters and of the controller.

use muster_testkit::{PATIENCE, require_nodes, scenarios};

use crate::Lab;

scenarios! {
    "rotation.scenarios.md":
    a_replacement_also_ends_the_key_of_an_open_rotation,
    cas_that_have_ended_are_renewed,
}

#[test]
fn work_goes_on_while_a_cluster_and_its_controller_get_new_keys() {
    require_nodes();
    let lab = Lab::new();
    lab.sandbox.write("cluster.yaml", "cluster: shop\ngroups: { web: { count: 1..2, worker: true } }");
    lab.run("muster up");
    let mut controller = lab.sandbox.start(&["serve", "--jsonl", "--listen", "127.0.0.1:0"]);
    let started = controller.wait_line(PATIENCE, |_| true).unwrap();
    lab.sandbox.write("address", started.split('"').find(|text| text.starts_with("127.0.0.1:")).unwrap());
    lab.run(
        r#"field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }
        muster task submit --wait -- sh -c 'echo >>/srv/starts; until [ -e /srv/go ]; do sleep 0.1; done' & task=$!
        until muster exec web-1 -- test -e /srv/starts; do kill -0 $task; sleep 0.2; done
        muster access rotate --dry-run --json
        muster access rotate --yes
        muster exec web-1 -- touch /srv/go
        wait $task
        says '1 /srv/starts' muster task submit --wait -- wc -l /srv/starts
        muster scale web=2
        muster plan --detailed-exitcode

        muster operator add eva --role operate --json >operator
        field token <operator | muster context add far --server "$(cat address)" --fingerprint "$(field fingerprint <operator)"
        muster context use local
        new=$(muster access rotate --controller --yes --json | field fingerprint)
        while muster --context far status; do test $SECONDS -lt 200; sleep 0.5; done
        muster context trust far "$new"
        says web-2 muster --context far status
        muster down --yes"#,
    );
}
