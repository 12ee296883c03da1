//! Copies that are interrupted, cancelled, or run in the background.

use muster_testkit::storage::StorageServer;
use muster_testkit::{PATIENCE, assert_says};

use crate::{LARGE, Lab};

fn prepare() -> (Lab, StorageServer) {
    let (lab, server) = (Lab::new(), StorageServer::s3());
    lab.write("large", 1, LARGE);
    lab.json(&format!("data mkdir {}", server.s3_url("lab")));
    (lab, server)
}

#[test]
#[ignore = "soak long"]
fn a_killed_copy_continues_within_its_object_or_is_cancelled() {
    let (lab, server) = prepare();
    for (name, is_resumed) in [("lab/resumed", true), ("lab/cancelled", false)] {
        let line = format!("copy large {}", server.s3_url(name));
        let copy = lab.start(&format!("{line} --bwlimit 3M"));
        let id = lab.wait_for_a_part()["id"].as_str().unwrap().to_owned();
        assert_says(&lab.muster(&line).exits(1), "running already");
        copy.kill();
        assert_eq!(lab.json("data transfer ls")["transfers"][0]["state"], "interrupted");
        assert_eq!(server.open_uploads(), 1);
        lab.muster(&format!("data ls {}", server.s3_url(name))).exits(1);
        if is_resumed {
            let log = lab.muster(&format!("{line} --verbose")).success().stderr;
            assert!(log.matches("method=PUT").count() < 3, "{log}");
            lab.json(&format!("data check large {}", server.s3_url(name)));
        } else {
            lab.json(&format!("data transfer cancel {id:.6}"));
        }
        assert_eq!(server.open_uploads(), 0);
    }
}

#[test]
#[ignore = "soak long"]
fn a_transfer_in_the_background_survives_its_process_and_its_server() {
    let (lab, mut server) = prepare();
    let submit = |name: &str| {
        let started = lab.json(&format!("copy --background --bwlimit 3M large s3+http://{name}"));
        lab.wait_for_a_part();
        started["transfer"]["id"].as_str().unwrap().to_owned()
    };
    let id = submit(&format!("{}/lab/kept", server.address));
    lab.kill_runner();
    server.kill();
    let waiting = lab.start(&format!("data transfer wait {id}"));
    muster_testkit::wait_for("the reason", PATIENCE, || waiting.stderr().contains("cannot connect").then_some(()));
    server.start();
    waiting.wait_within(PATIENCE).success();
    lab.json(&format!("data check large {}", server.s3_url("lab/kept")));

    let id = submit(&format!("{}/lab/cancelled", server.address));
    assert_eq!(lab.json(&format!("data transfer cancel {id}"))["transfers"][0]["state"], "cancelled");
    lab.muster(&format!("data transfer wait {id}")).exits(1);
    assert_eq!(server.open_uploads(), 0);
    lab.shell("! grep -rq secret/of $XDG_STATE_HOME");
    lab.muster(&format!("copy --background none {}", server.s3_url("lab/"))).exits(1);
}

#[test]
#[ignore = "soak long"]
fn an_upload_that_the_server_has_lost_is_repeated_and_a_failure_is_reported_once() {
    let (lab, server) = prepare();
    lab.json(&format!("copy --background --bwlimit 3M large {}", server.s3_url("lab/")));
    lab.wait_for_a_part();
    // The upload must not be completed meanwhile.
    lab.signal_runner("STOP");
    server.abort_upload("large");
    lab.signal_runner("CONT");
    lab.muster("data transfer wait").success();
    lab.json(&format!("data check large {}", server.s3_url("lab/large")));

    lab.json(&format!("copy --background large {}", server.s3_url("none/")));
    muster_testkit::wait_for("the failure", PATIENCE, || {
        lab.muster("data transfer ls").stdout.contains("failed").then_some(())
    });
    assert_says(&lab.muster("data transfer wait").exits(1), "there is no bucket");
    lab.muster("data transfer wait").success();
}

#[test]
fn a_file_that_keeps_changing_is_reported_and_not_stored() {
    let (lab, server) = prepare();
    let script =
        format!("while :; do touch large; done & muster copy large {} 2>&1 || true; kill $!", server.s3_url("lab/"));
    let output = lab.shell(&script.replace("muster copy", "muster copy --bwlimit 50M"));
    assert!(output.contains("large: it keeps changing"), "{output}");
    assert_eq!(
        (lab.muster(&format!("data ls {}", server.s3_url("lab"))).success().stdout.as_str(), server.open_uploads()),
        ("", 0)
    );
}
