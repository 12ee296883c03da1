//! Nodes that go down without Muster, and stops that fail.

use std::time::Duration;

use muster_testkit::services::NodeProcesses;
use muster_testkit::{PATIENCE, Sandbox, assert_says, program, require_nodes, wait_for};
use nix::sys::signal::Signal;

use crate::Lab;
use crate::partial::RESOURCE;

#[test]
#[ignore = "soak long"]
fn a_reboot_by_systemd_waits_for_a_stop_that_takes_longer_than_the_lease() {
    require_nodes();
    let lab = Lab::of(Sandbox::new(program!()).with_images());
    let services = "failover: { lease: 4s }
services:
  store: { command: [perl, /shared/app, store, '0'], check: { command: test -e /run/store } }
  index: { command: [perl, /shared/app, index, '14'], with: store, after: store, stop_timeout: 1m }";
    lab.describe("count: 3, image: debian-12", &format!("local: {{ init: systemd }}\n{services}"));
    lab.sandbox.start(&["up"]).wait_within(Duration::from_mins(15)).success();
    lab.expect_events(&["store up n-1", "index up n-1"]);
    lab.shell("n-1", "touch /run/rebooting; systemctl --no-block reboot");
    let stops = ["index TERM n-1", "index down n-1", "store TERM n-1", "store down n-1"];
    lab.expect_events(&[&stops[..], &["store up n-2", "index up n-2"]].concat());
    lab.until("n-1", "test -e /run/muster-services/.watchdogs/index.lock -a ! -e /run/rebooting");
    assert!(lab.service("index")["last_incident"].is_null());
}

#[test]
fn a_service_that_went_down_with_its_node_is_reported_also_after_further_reboots() {
    let lab = Lab::new();
    lab.describe("", "failover: { lease: 3s }\nservices: { db: { command: sleep 9999 } }");
    lab.muster("up").success();
    let processes = NodeProcesses::of(&lab.sandbox, "n-1");
    // Stopped first, so that the watchdog cannot notice the end of its service.
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        processes.signal(signal, |_, _| true);
    }
    wait_for("the node", PATIENCE, || (lab.muster("node start n-1").code == 0).then_some(()));
    lab.until_says("service status", "on n-1, it was killed: its node went down");
    lab.muster("node reboot n-1").success();
    assert_says(&lab.muster("service status"), "on n-1, it was killed: its node went down");
}

#[test]
fn a_resource_whose_stop_keeps_failing_is_reported_as_that() {
    let lab = Lab::new();
    let group = format!("files: {{ /opt/resource.d/test/Slow: {{ content: {RESOURCE:?}, mode: '755' }} }}");
    let service = "{ ocf: 'test:Slow', env: { OCF_ROOT: /opt }, params: { seconds: 0 }, stop_timeout: 2s }";
    lab.describe(&group, &format!("failover: {{ lease: 10s }}\nservices: {{ lun: {service} }}"));
    lab.muster("up").success();
    lab.shell("n-1", "touch /run/busy").success();
    let stopping = lab.sandbox.start(&["service", "stop", "lun"]);
    // The outer process of the watchdog takes over after `stop_timeout`, and reports the failure again.
    lab.until("n-1", "test $(grep -c 'left active' /var/lib/muster/services/lun.log) -ge 2");
    let conditions = lab.muster("status --json").any_json()["conditions"].clone();
    let condition = conditions.as_array().unwrap().iter().find(|condition| condition["name"] == "lun").unwrap();
    assert_eq!(condition["state"], "failed", "{condition}");
    lab.shell("n-1", "rm /run/busy").success();
    stopping.wait().success();
    assert_says(&lab.muster("service status"), "it was stopped late: its stop command failed");
}
