//! Links to the program, and the program that each of them starts.

use std::process::Command;

use muster_testkit::scenarios;

use crate::new_sandbox;

const DEFINITIONS: &str = "'node_def:web_node':\n  - resource: { type: ec2, endpoint: e, regionname: r, image_id: i, \
                           instance_type: t }\n";

scenarios! {
    "links.scenarios.md":
    what_is_not_ours_stays_and_then_no_link_is_made,
}

#[test]
fn links_are_made_once_and_start_the_program_of_their_name() {
    let sandbox = new_sandbox();
    sandbox.write("nodes.yaml", DEFINITIONS);
    fs_err::create_dir(sandbox.work().join("bin")).unwrap();
    let made = sandbox.muster(&["compat", "setup-links", "bin", "--json"]).success().json();
    let again = sandbox.muster(&["compat", "setup-links", "bin", "--json"]).success().json();
    let links = made["links"].as_array().unwrap();
    assert!(links.iter().all(|link| link["state"] == "made") && !links.is_empty(), "{made}");
    assert!(again["links"].as_array().unwrap().iter().all(|link| link["state"] == "there"), "{again}");
    let mut command = Command::new(sandbox.work().join("bin/occopus-import"));
    command.arg("nodes.yaml").current_dir(sandbox.work()).env_clear().env("HOME", sandbox.root().join("home"));
    let output = command.env("XDG_STATE_HOME", sandbox.root().join("state")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "Successfully imported nodes: web_node\n", "{output:?}");
    assert!(output.status.success(), "{output:?}");
}
