//! Runs the types of services, with their settings.

use std::time::Duration;

use muster_testkit::services::NodeProcesses;
use muster_testkit::{Sandbox, assert_says, program, require_nodes, scenarios};

use crate::Lab;

const AGENT: &str = "#!/bin/sh
case $1 in
  start) echo $MUSTER_FENCE >$OCF_RESKEY_state;;
  stop) rm -f $OCF_RESKEY_state;;
  monitor) test -e $OCF_RESKEY_state || exit 7;;
esac";

const SERVICES: &str = r#"secrets: { token: "file:token" }
failover: { witness: other-1 }
services:
  daemon:
    command: 'setsid sleep 1000 & echo $! >PIDFILE; echo "$(id -un) $PWD $(ulimit -n) $TOKEN" >/tmp/settings'
    user: nobody
    cwd: /tmp
    limits: { open_files: 99 }
    secrets: { TOKEN: token }
    nodes: n-1
  resource:
    ocf: test:State
    env: { OCF_ROOT: /opt/ocf }
    params: { state: /tmp/state }
    check: { interval: 100ms }
    capabilities: disk
    apart: daemon
  hungry: { command: sleep 1000, free_memory: 1M, check: { command: "! test -e /tmp/sick$MUSTER_FENCE", interval: 100ms } }"#;

scenarios! {
    "types.scenarios.md":
    a_container_is_started_with_its_settings_and_removed_at_its_end,
}

#[test]
fn daemons_and_resource_agents_run_with_their_settings_and_are_restarted() {
    let lab = Lab::new();
    lab.sandbox.write("token", "very-secret");
    let file = format!("{{ /opt/ocf/resource.d/test/State: {{ content: {AGENT:?}, mode: '755' }} }}");
    lab.describe(
        &format!("count: 2, tags: {{ capabilities: 'gpu,disk' }}, files: {file}"),
        &format!("  other: {{}}\n{SERVICES}"),
    );
    lab.muster("up").success();
    lab.until("n-1", "grep -x 'nobody /tmp 99 very-secret' /tmp/settings");
    lab.shell("n-2,other-1", "! grep -rq very-secret /var/lib/muster/services").success();
    let [daemon, resource, hungry] = ["daemon", "resource", "hungry"].map(|name| lab.service(name));
    lab.shell("n-1", "kill $(cat /run/muster-services/daemon/pid)").success();
    assert_says(&lab.shell("n-2", "cat /tmp/state && rm /tmp/state").success(), &resource["fence"].to_string());
    lab.shell("@n", &format!("touch /tmp/sick{}", hungry["fence"])).success();
    for (before, failure) in [(daemon, "main process"), (resource, "no longer running"), (hungry, "its check failed")] {
        let after = lab.restarted(&before);
        assert_eq!(after["node"], before["node"]);
        assert!(after["last_failure"].as_str().unwrap().contains(failure), "{after}");
    }
    lab.muster("service stop resource").success();
    lab.shell("n-2", "! test -e /tmp/state").success();
    assert_says(&lab.muster("service add missing --nodes n-1 -- /no/program").exits(1), "does not exist on this node");
    lab.muster("service rm missing").success();
}

/// Only in the soak: it needs the image of Debian.
#[test]
#[ignore = "soak services"]
fn a_unit_runs_on_one_node_with_its_token() {
    require_nodes();
    let mut lab = Lab::of(Sandbox::new(program!()).with_images());
    let unit = r#"{ /etc/systemd/system/writer.service: "[Service]\nExecStart=/shared/writer\nRestart=always\n" }"#;
    let group = format!("count: 3, image: debian-12, files: {unit}");
    lab.describe(&group, "local: { init: systemd }\nservices: { writer: { unit: writer } }");
    lab.muster("up").success();
    let first = lab.storage.current();
    assert_eq!(lab.service("writer")["fence"], first.fence);
    lab.shell(&first.node, &format!("kill -9 {}", first.pid)).success();
    let second = lab.storage.successor(&first);
    assert_eq!((second.fence, &second.node), (first.fence + 1, &first.node));
    let node = NodeProcesses::of(&lab.sandbox, &second.node);
    node.set_link("down");
    let third = lab.storage.successor(&second);
    node.set_link("up");
    assert_ne!(third.node, second.node);
    lab.storage.current();
    assert!(lab.storage.writes.is_sorted_by_key(|write| write.fence));
    assert_says(&lab.muster("service logs writer").success(), &format!("writing on {}", third.node));
}

/// Only in the soak: it needs an image with Docker and `HAProxy`.
#[test]
#[ignore = "soak services"]
fn a_container_of_docker_is_reached_through_haproxy_after_its_node_has_failed() {
    require_nodes();
    let lab = Lab::of(Sandbox::new(program!()).with_images());
    let options = r#"{ /etc/default/haproxy: "EXTRAOPTS='-f /etc/haproxy/conf.d'" }"#;
    let group = format!("count: 3, image: debian-12, recipe: engine, files: {options}");
    let recipe = "name: engine\npackages: [docker.io, haproxy, busybox-static]\ndisks: [/var/lib/docker]";
    lab.sandbox.write("recipes/engine/recipe.yaml", recipe);
    lab.describe(&group, "local: { init: systemd }");
    lab.sandbox.start(&["up"]).wait_within(Duration::from_mins(15)).success();
    let prepare = "mkdir -p /etc/haproxy/conf.d && systemctl restart haproxy docker && tar -C /bin -c busybox | docker import - web:1";
    lab.shell("*", prepare).success();
    let service = "container: 'web:1', nodes: 'n-[1-2]', volumes: '/shared:/kept', check: { port: 8000 }, \
        command: [/busybox, sh, -c, 'echo $MUSTER_NODE >/index.html; echo $MUSTER_NODE >>/kept/starts; exec /busybox httpd -f -p 8000 -h /'], \
        balancer: { nodes: n-3, listen: 80, port: 8000, reload: systemctl reload haproxy }";
    lab.describe(&group, &format!("local: {{ init: systemd }}\nservices: {{ web: {{ {service} }} }}"));
    lab.muster("up").success();
    let is_served_by = |node: &str| lab.until("n-3", &format!("busybox wget -qO- http://127.0.0.1/ | grep -x {node}"));
    is_served_by("n-1");
    let node = NodeProcesses::of(&lab.sandbox, "n-1");
    node.set_link("down");
    is_served_by("n-2");
    node.set_link("up");
    lab.shell("n-3", "grep -x n-1 /shared/starts && grep -x n-2 /shared/starts").success();
    lab.until("n-1", "containers=$(docker ps -q) && test -z \"$containers\"");
}

#[test]
#[ignore = "soak long"]
fn the_parts_of_a_unit_stop_with_it_and_cannot_start_on_a_standby_node() {
    require_nodes();
    let lab = Lab::of(Sandbox::new(program!()).with_images());
    let group = r#"count: 2, image: debian-12, files: {
      /etc/systemd/system/mail.service: "[Unit]\nWants=mail@in.service\n[Service]\nType=oneshot\nExecStart=true\nRemainAfterExit=yes\n",
      /etc/systemd/system/mail@.service: "[Unit]\nPartOf=mail.service\nBefore=mail.service\n[Service]\nKillMode=mixed\nExecStart=perl /shared/app %i 2\n" }"#;
    lab.describe(group, "");
    lab.sandbox.start(&["up"]).wait_within(Duration::from_mins(15)).success();
    lab.shell("n-2", "systemctl daemon-reload; systemctl start mail").success();
    lab.expect_events(&["in up n-2"]);
    lab.describe(group, "failover: { prefer: safety, lease: 5s }\nservices: { mail: { unit: mail } }");
    assert_says(&lab.muster("up").success(), "found running without a lease");
    lab.expect_events(&["in TERM n-2", "in down n-2", "in up n-2"]);
    lab.shell("n-1", "systemctl start mail mail@in; ! systemctl is-active mail mail@in").success();
    lab.muster("node drain n-2").success();
    lab.expect_events(&["in TERM n-2", "in down n-2", "in up n-1"]);
    lab.shell("n-1", "systemctl kill --signal=KILL mail@in").success();
    lab.expect_events(&["in up n-1"]);
    lab.describe(group, "");
    lab.muster("up --yes").success();
    lab.shell("*", "! ls -d /etc/systemd/system/mail*.d && systemctl start mail && systemctl is-active mail@in")
        .success();
}

/// Delays the next call that asks for the state of the unit.
const SLOW_SYSTEMCTL: &str = r#"#!/bin/sh
case "$*" in "show "*ConsistsOf*" mail.service")
  if mkdir /run/asked; then until test -e /run/answer; do sleep 0.1; done; fi
esac
exec /usr/bin/systemctl "$@""#;

#[test]
#[ignore = "soak long"]
fn a_unit_can_start_again_if_its_service_is_removed_during_a_probe() {
    require_nodes();
    let lab = Lab::of(Sandbox::new(program!()).with_images());
    let group = format!(
        r#"image: debian-12, files: {{ /etc/systemd/system/mail.service: "[Service]\nExecStart=sleep 9999\n",
           /opt/systemctl: {{ content: {SLOW_SYSTEMCTL:?}, mode: '755' }} }}"#
    );
    for restarts_agent in [false, true] {
        lab.describe(&group, "services: { mail: { unit: mail } }");
        lab.sandbox.start(&["up"]).wait_within(Duration::from_mins(15)).success();
        lab.muster("service stop mail").success();
        lab.shell("n-1", "ln -s /opt/systemctl /usr/local/sbin").success();
        lab.until("n-1", "test -e /run/asked");
        lab.describe(&group, "");
        lab.muster("up --yes").success();
        if restarts_agent {
            let agent = lab.shell("n-1", "systemctl show -P MainPID muster-agent").success().stdout;
            lab.shell("n-1", "systemctl restart --no-block muster-agent");
            lab.until("n-1", &format!("! test -e /proc/{}", agent.trim()));
        }
        lab.shell("n-1", "touch /run/answer").success();
        lab.until("n-1", "! grep -qs 'service-[w]atchdog' /proc/[0-9]*/cmdline");
        lab.until(
            "n-1",
            "! test -e /etc/systemd/system/mail.service.d && systemctl start mail && systemctl is-active mail",
        );
        lab.shell("n-1", "systemctl stop mail; rm -r /usr/local/sbin/systemctl /run/asked /run/answer").success();
    }
}

#[test]
#[ignore = "soak services"]
fn copies_are_reached_through_haproxy_and_dns_as_the_guide_says() {
    require_nodes();
    let sandbox = Sandbox::new(program!()).with_images();
    muster_testkit::guide::run(&sandbox, include_str!("../../../../docs/guides/balancer.md"));
}

#[test]
#[ignore = "soak long"]
fn a_unit_has_not_stopped_while_processes_are_left_or_after_its_stop_command_has_failed() {
    require_nodes();
    let lab = Lab::of(Sandbox::new(program!()).with_images());
    let group = r#"count: 2, image: debian-12, files: {
      /etc/systemd/system/jobs.service: "[Service]\nKillMode=process\nExecStart=sh -c 'perl /shared/app job 1 & wait'\n",
      /etc/systemd/system/disk.service: "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=touch /run/disk\nExecStop=test ! -e /run/busy\n" }"#;
    let services = "{ jobs: { unit: jobs }, disk: { unit: disk, with: jobs } }";
    lab.describe(group, &format!("failover: {{ prefer: safety, lease: 6s }}\nservices: {services}"));
    assert_says(&lab.muster("plan"), "if it runs already, it is restarted on that node");
    lab.sandbox.start(&["up"]).wait_within(Duration::from_mins(15)).success();
    lab.expect_events(&["job up n-1"]);
    lab.shell("n-1", "touch /run/busy").success();
    let moving = lab.sandbox.start(&["service", "move", "jobs", "n-2"]);
    lab.expect_events(&["job TERM n-1", "job down n-1", "job up n-2"]);
    lab.until_says("service status", "systemctl reset-failed disk.service");
    assert_eq!(lab.service("disk")["state"], "stopping");
    lab.shell("n-2", "! test -e /run/disk").success();
    lab.shell("n-1", "systemctl reset-failed disk").success();
    moving.wait().success();
    lab.shell("n-2", "test -e /run/disk").success();
}

#[test]
#[ignore = "soak long"]
fn units_that_only_the_service_needs_stop_with_it_and_shared_ones_keep_running() {
    require_nodes();
    let lab = Lab::of(Sandbox::new(program!()).with_images());
    let group = r#"count: 2, image: debian-12, files: {
      /etc/systemd/system/shop.service: "[Unit]\nWants=queue.service cache.service network-online.target\n[Service]\nExecStart=sleep 9999\n",
      /etc/systemd/system/queue.service: "[Service]\nKillMode=mixed\nExecStart=perl /shared/app queue 1\n",
      /etc/systemd/system/cache.service: "[Service]\nExecStart=sleep 9999\n",
      /etc/systemd/system/blog.service: "[Unit]\nWants=cache.service\n[Service]\nExecStart=sleep 9999\n" }"#;
    lab.describe(group, "");
    lab.sandbox.start(&["up"]).wait_within(Duration::from_mins(15)).success();
    lab.shell("n-1", "systemctl daemon-reload; systemctl start shop blog").success();
    lab.expect_events(&["queue up n-1"]);
    lab.describe(group, "failover: { prefer: safety, lease: 6s }\nservices: { shop: { unit: shop } }");
    lab.muster("up").success();
    lab.expect_events(&["queue TERM n-1", "queue down n-1", "queue up n-1"]);
    lab.muster("service move shop n-2").success();
    lab.expect_events(&["queue TERM n-1", "queue down n-1", "queue up n-2"]);
    lab.shell("n-2", "systemctl start blog").success();
    lab.muster("service stop shop").success();
    lab.expect_events(&["queue TERM n-2", "queue down n-2"]);
    for unit in ["cache", "blog", "network-online.target"] {
        lab.shell("*", &format!("systemctl is-active {unit}")).success();
    }
}
