//! Inputs and outputs of tasks.

use muster_testkit::storage::StorageServer;
use muster_testkit::{Server, assert_says};

use crate::Lab;

#[test]
fn inputs_are_fetched_once_and_a_task_succeeds_only_with_its_outputs_stored() {
    let (lab, server, temporary) = (Lab::new(), StorageServer::s3(), tempfile::tempdir().unwrap());
    let lab = Lab::of(lab.sandbox.with_variable("TMPDIR", temporary.path().display().to_string()));
    let url = server.s3_url("lab");
    lab.shell(&format!("echo first >in; muster data mkdir {url}; muster copy in {url}/; muster copy in {url}/twin"));
    let (controller, worker) = (lab.serve(&[]), lab.start("worker"));
    let submit = |options: &str, script: &str| {
        let words: Vec<&str> = ["task", "submit", "--wait"].into_iter().chain(options.split(' ')).collect();
        lab.sandbox.muster(&[&words[..], &["--", "sh", "-c", script]].concat())
    };
    let options = format!("--array 1-3 --input {url}/in --input {url}/twin:sub/other --output out:{url}/out-{{{{.}}}}");
    submit(&options, "echo {{.}} >>in; cat in sub/other >out").success();
    assert_eq!(
        lab.shell(&format!("muster data cat {url}/out-3; ls $XDG_CACHE_HOME/muster/inputs | wc -l")),
        "first\n3\nfirst\n1\n"
    );

    lab.shell(&format!("echo other >in; muster copy in {url}/"));
    let folder = submit(&format!("--input {url}/in"), "grep -q other in && pwd").success().stdout;
    lab.shell(&format!("test -n '{0}' && ! test -e '{0}'", folder.trim()));
    for (options, message) in [
        (format!("--input {url}/none"), "cannot fetch none: "),
        (format!("--output missing:{url}/"), "cannot store missing: "),
        (format!("--output out:{}", server.s3_url("none/")), "there is no bucket"),
    ] {
        let failed = submit(&options, "touch out");
        assert_ne!(failed.code, 0);
        assert_says(&failed, message);
    }
    let partly = submit(&format!("--output none:{url}/ --output good:{url}/"), "echo 7 | tee good >other; pwd");
    assert_says(&partly, &format!("days, in {}", partly.stdout.trim()));
    assert_ne!(submit(&format!("--array 1-2 --output out:{url}/"), "touch out").code, 0);
    assert_says(&submit(&format!("--output out:{url}/"), "mkdir out far; ln -s ../far out/"), "outside the output");
    assert_eq!(lab.shell(&format!("muster data cat {url}/good; cat {}/other", partly.stdout.trim())), "7\n7\n");
    submit(&format!("--input {url}/in:../x"), "true").exits(64);
    worker.kill();
    controller.kill();
}

#[test]
fn a_container_has_its_inputs_and_outputs_in_its_working_folder() {
    let (docker, server) = (Server::docker(), StorageServer::s3());
    let (lab, url) = (Lab::of(Lab::new().sandbox.with_variable("DOCKER_HOST", docker.address())), server.s3_url("lab"));
    let temporary = tempfile::tempdir().unwrap();
    let lab = Lab::of(lab.sandbox.with_variable("TMPDIR", temporary.path().display().to_string()));
    lab.shell(&format!("echo first >in; muster data mkdir {url}; muster copy in {url}/"));
    let (controller, worker) = (lab.serve(&[]), lab.start("worker"));
    let submit = format!("muster task submit --wait --image ubuntu --input {url}/in --output out:{url}/");
    assert_eq!(
        lab.shell(&format!("{submit} -- sh -c 'pwd; cat in in >out'; muster data cat {url}/out")),
        "/work\nfirst\nfirst\n"
    );

    // Links mean what they meant in the container.
    lab.script(&format!(
        r#"echo private >own; exits 74 {submit} -- ln -s $PWD/own out; says 'leads out of'; muster data rm {url}/out
        exits 0 {submit} -- sh -c "mkdir out; ln -s /work/in out/near; ln -s $PWD/own 'out/far*'"; says 'skipped: .*far'
        muster copy {url}/out back; same 'near first' "$(ls back) $(cat back/near)""#
    ));
    worker.kill();
    controller.kill();
}
