//! Causes outages, and looks for them wherever operators and alerts do.

use std::sync::mpsc;

use axum::http::StatusCode;
use axum::{Json, Router, routing};
use muster_testkit::services::NodeProcesses;
use muster_testkit::{PATIENCE, assert_says, scenarios, wait_for};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::Lab;

const WIKI: &str = "healing: false
services:
  wiki:
    command: test ! -e /shared/broken && exec sleep 9999
    check: { command: test ! -e /shared/broken }";

fn until_health(lab: &Lab, resource: &str, state: &str) -> Value {
    wait_for(&format!("{resource} to be {state}"), PATIENCE, || {
        let found = lab.muster(&format!("explain {resource} --json")).success().json()["conditions"][0].clone();
        (found["state"] == state).then_some(found)
    })
}

scenarios! {
    "health.scenarios.md":
    an_invalid_webhook_is_refused,
}

#[test]
#[ignore = "soak long"]
fn a_service_that_runs_nowhere_shows_everywhere_and_a_stop_is_no_outage() {
    let lab = Lab::new();
    lab.describe("count: 3", WIKI);
    lab.muster("up").success();
    let listed = || lab.muster("ls --json").json()["clusters"][0]["health"].clone();
    assert_eq!(listed(), "unknown");
    assert_says(&lab.muster("status").success(), "service/wiki");
    assert_eq!(listed(), "healthy");
    lab.muster("node drain n-3").success();
    assert_eq!(lab.muster("status --json").json()["nodes"][2]["drained"], true);

    lab.sandbox.write("shared/broken", "");
    until_health(&lab, "wiki", "failed");
    lab.muster("node resume n-3");
    for (line, code) in [("status", 3), ("drift --detailed-exitcode", 2)] {
        // It counts as changing during its first start on each node.
        let output = wait_for(line, PATIENCE, || Some(lab.muster(line)).filter(|output| output.code == code));
        assert_says(&output, "muster service logs wiki");
    }
    for line in ["ls", "logs"] {
        assert_says(&lab.muster(line).success(), "service/wiki: failed");
    }
    lab.muster("stop --yes").success();
    let status = lab.muster("status --json").json();
    let is_well = |condition: &Value| condition["state"] == "inactive" || condition["state"] == "healthy";
    assert!(status["conditions"].as_array().unwrap().iter().all(is_well), "{status}");
}

#[test]
fn a_partition_and_a_lost_volume_are_found_although_all_nodes_are_ready() {
    let lab = Lab::new();
    lab.describe("count: 2", "");
    lab.muster("up").success();
    let line = "/dev/scans/data /srv/scans auto defaults,nofail,x-systemd.device-timeout=10min 0 2";
    let first = lab.muster("status --json").success().json()["nodes"][0]["addresses"][0].clone();
    lab.shell("n-2", &format!("ip route add blackhole {first}; echo {line} >>/etc/fstab")).success();
    assert!(until_health(&lab, "network", "failed")["cause"].as_str().unwrap().contains("cannot reach"));
    assert_says(&lab.muster("status").exits(3), "it is not mounted at /srv/scans");
    let fill = "mkdir -p /srv/scans; mount -t tmpfs -o size=1M /dev/mapper/scans-data /srv/scans; head -c 960K /dev/zero >/srv/scans/a";
    lab.shell("n-2", fill).success();
    assert_eq!(until_health(&lab, "scans", "warning")["cause"], "93% of it is used");
    NodeProcesses::of(&lab.sandbox, "n-2").signal(Signal::SIGKILL, |_, _| true);
    until_health(&lab, "volume/scans", "unknown");
    assert_eq!(lab.muster("ls --json").json()["clusters"][0]["ready"], 1);
}

#[test]
fn the_controller_reports_a_failed_check_until_it_is_delivered_and_then_the_recovery() {
    let lab = Lab::new();
    lab.describe("health: { command: test ! -e /shared/broken }", "healing: false");
    lab.muster("up").success();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    lab.sandbox.write("url", &format!("http://{}/secret-path\n", listener.local_addr().unwrap()));
    let (sender, received) = mpsc::sync_channel(16);
    let refusal = lab.sandbox.write("refuse-once", "");
    let hook = routing::post(move |Json(body): Json<Value>| async move {
        sender.send(body).unwrap();
        if fs_err::remove_file(refusal).is_ok() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK }
    });
    runtime.spawn(axum::serve(listener, Router::new().route("/secret-path", hook)).into_future());
    let next = || received.recv_timeout(PATIENCE).unwrap();
    let options = ["--notify-webhook", "file:url", "--notify-command", "cat >>told; echo \"$MUSTER_TEXT\" >>told"];

    let broken = lab.sandbox.write("shared/broken", "");
    let controller = lab.serve(&options);
    let refused = next();
    assert!(refused["text"].as_str().unwrap().starts_with("ha: node/n-1: failed: a health check fails"), "{refused}");
    assert_eq!(next(), refused);
    assert_eq!(lab.metric("muster_notification_failures_total"), 1);
    assert_eq!(lab.metric(r#"muster_cluster_nodes{cluster="ha",phase="failed"}"#), 1);
    assert_says(&lab.muster("logs"), "node/n-1: failed");
    let log = controller.kill().stderr;
    assert!(log.contains("503") && !log.contains("secret-path"), "{log}");

    fs_err::remove_file(broken).unwrap();
    lab.muster("status").success();
    let controller = lab.serve(&options);
    assert_eq!(next()["text"], "ha: node/n-1: healthy: it is ready");
    let told = wait_for("the command", PATIENCE, || {
        fs_err::read_to_string(lab.sandbox.work().join("told")).ok().filter(|told| told.ends_with("it is ready\n"))
    });
    assert_eq!((told.lines().count(), told.contains(r#""previous":"failed""#)), (4, true), "{told}");
    controller.kill();
}
