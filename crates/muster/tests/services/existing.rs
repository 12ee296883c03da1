//! Services leave alone what belongs to others, and leave nothing of their own behind.

use muster_testkit::assert_says;
use muster_testkit::services::NodeProcesses;

use crate::Lab;
use crate::partial::RESOURCE;

#[test]
fn an_address_that_is_in_use_is_refused() {
    let lab = Lab::new();
    lab.describe("count: 3", "");
    lab.muster("up").success();
    let other = NodeProcesses::of(&lab.sandbox, "n-3");
    other.in_network(&["ip", "address", "add", "10.77.0.99/32", "dev", "eth0"]);
    lab.describe("count: 3", "services: { web: { command: sleep 9999, nodes: n-1, address: 10.77.0.99 } }");
    assert_says(&lab.muster("up").exits(3), "10.77.0.99 of service web is in use");
    other.in_network(&["ip", "address", "del", "10.77.0.99/32", "dev", "eth0"]);
    lab.muster("up").success();
}

#[test]
fn a_foreign_balancer_file_stays_and_a_failed_reload_is_reported_and_repeated() {
    let lab = Lab::new();
    let file = lab.sandbox.write("shared/web.cfg", "listen shop\n");
    let balancer = "{ nodes: n-1, listen: 80, port: 81, file: /shared/web.cfg, reload: rm /run/reloadable }";
    lab.describe(
        "",
        &format!("failover: {{ lease: 10s }}\nservices: {{ web: {{ command: sleep 9999, balancer: {balancer} }} }}"),
    );
    lab.muster("up").success();
    lab.until_says("status --json", "/shared/web.cfg was not written by muster");
    assert_eq!(fs_err::read_to_string(&file).unwrap(), "listen shop\n");
    fs_err::remove_file(file).unwrap();
    lab.muster("service restart web").success();
    lab.until_says("service status", "`rm /run/reloadable` failed");
    lab.shell("n-1", "touch /run/reloadable").success();
    lab.until("n-1", "! test -e /run/reloadable");
}

#[test]
fn an_update_to_a_resource_that_is_active_elsewhere_waits_for_its_stop() {
    let lab = Lab::new();
    let group = format!("count: 3, files: {{ /opt/resource.d/test/Slow: {{ content: {RESOURCE:?}, mode: '755' }} }}");
    let describe = |kind: &str| {
        let service = format!("{{ {kind}, env: {{ OCF_ROOT: /opt }}, watch: 0s }}");
        lab.describe(&group, &format!("failover: {{ lease: 6s }}\nservices: {{ lun: {service} }}"));
    };
    describe("ocf: 'test:Slow', params: { seconds: 0 }");
    lab.muster("up").success();
    lab.expect_events(&["lun up n-1"]);
    lab.shell("n-3", "touch /run/other").success();
    describe("ocf: 'test:Slow', params: { seconds: 3, state: other }");
    lab.muster("up").success();
    let events = fs_err::read_to_string(lab.sandbox.work().join("shared/events")).unwrap();
    assert_eq!(events, "lun down n-1\nlun down n-3\nlun up n-1\n");
}

#[test]
fn a_resource_that_is_active_already_stays_on_its_node_and_needs_an_answer_from_all() {
    let lab = Lab::new();
    let group = format!("count: 4, files: {{ /opt/resource.d/test/Slow: {{ content: {RESOURCE:?}, mode: '755' }} }}");
    let services = "failover: { lease: 6s }
services:
  base: { command: sleep 9999 }
  lun: { ocf: 'test:Slow', env: { OCF_ROOT: /opt }, params: { seconds: 2 }, with: base }";
    lab.describe(&group, "");
    lab.muster("up").success();
    lab.shell("n-4", "touch /run/lun").success();
    lab.describe(&group, services);
    // Its agent then fails all requests about services.
    lab.shell("n-4", "mkdir -p /var/lib/muster/services/votes.json").success();
    assert_says(&lab.muster("up").exits(3), "whether lun is running already: no answer from n-4");
    lab.shell("n-4", "rmdir /var/lib/muster/services/votes.json").success();
    lab.muster("up").success();
    lab.expect_events(&["lun down n-4", "lun up n-4"]);
}
