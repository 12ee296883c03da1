//! What `status` and `explain` say about health checks.

use crate::lab::{Lab, assert_says};

#[test]
fn a_check_gives_its_remedy_and_a_slow_one_is_unknown() {
    let lab = Lab::new(1);
    lab.replace_program("a1", "probe", "true");
    lab.describe("hosts: [a1], health: { command: probe }");
    lab.muster("up").success();

    lab.replace_program("a1", "probe", "echo 'the queue is paused'; echo 'remedy: run `resume-queue`'; exit 1");
    let explained = lab.muster("explain web-1 --json").json();
    assert_eq!(explained["cause"], "a health check fails: command probe: the queue is paused");
    assert_eq!(explained["remedy"], "run `resume-queue`");
    assert_says(&lab.muster("status").exits(1), &["run `resume-queue`"]);

    lab.replace_program("a1", "probe", "sleep 60");
    let status = lab.muster("status --json").json();
    let condition = status["conditions"].as_array().unwrap().iter().find(|found| found["kind"] == "node").unwrap();
    assert_eq!(condition["state"], "unknown");
    assert_eq!(condition["cause"], "its health is unknown: command probe: it gave no result within 5 s");
}
