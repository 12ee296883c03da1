//! Hybrid clusters: the procedure after a theft, and a hub in the cloud.

use muster_testkit::{TOOLS, guide};

use crate::User;

fn run(user: &User, function: &str) {
    let functions = guide::scripts(&["recipes/site/functions", "ec2/access"]);
    guide::run_script(&user.sandbox, &format!("tools={TOOLS}\n{functions}\n{function}"));
}

#[test]
#[ignore = "soak access"]
fn a_stolen_state_can_do_nothing_after_a_rotation_that_was_killed_at_each_stage() {
    let user = User::with_image();
    user.add_hosts(&[("one", 5), ("two", 6), ("field", 7), ("laptop", 8)]);
    run(&user, "create_hybrid_cluster");
    let documents = user.sandbox.documents().list().unwrap();
    let key = documents.iter().find(|it| it.name.contains("ec2") && it.content.starts_with(b"-----BEGIN OPENSSH"));
    user.sandbox.write("cloud-key", &String::from_utf8_lossy(&key.unwrap().content));
    let operator = documents.iter().filter(|it| it.name.contains("demo") && it.name.contains("/operator"));
    user.sandbox.write("operator", &operator.map(|it| String::from_utf8_lossy(&it.content)).collect::<String>());
    run(&user, "copy_state");

    user.cloud.machines().power_off("two");
    run(&user, "rotate_with_kills");
    user.boot_host("two", 6);
    run(&user, "enrol_late_node");
    user.assert_nothing_left();
}

#[test]
#[ignore = "soak access"]
fn a_hub_is_reached_from_outside_after_a_stop_with_and_without_a_fixed_address() {
    let user = User::with_image();
    user.add_hosts(&[("one", 5), ("laptop", 8)]);
    run(&user, "stop_and_start_hub");
    user.assert_nothing_left();
}
