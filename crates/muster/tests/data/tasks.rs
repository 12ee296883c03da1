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

/// Runs a script beside a controller and a worker.
fn with_queue(script: &str) {
    let temporary = tempfile::tempdir().unwrap();
    let lab = Lab::of(Lab::new().sandbox.with_variable("TMPDIR", temporary.path().display().to_string()));
    let (controller, worker) = (lab.serve(&[]), lab.start("worker --cpus 1"));
    lab.script(&format!("run() {{ muster task submit --wait \"$@\"; }}; HERE=file://$PWD\n{script}"));
    worker.kill();
    controller.kill();
}

#[test]
fn runs_in_a_given_folder_neither_overwrite_its_files_nor_store_old_ones() {
    with_queue(
        r#"mkdir scratch; echo 1 >a; echo 2 >b; echo mine >scratch/own
        exits 64 run --array 1-2 --cwd $PWD/scratch --output "result:$HERE/{{.}}" -- true; says 'would both write'
        exits 1 run --cwd $PWD/scratch --input $HERE/a:own -- true; says 'would overwrite'; same mine $(cat scratch/own)
        run --cwd $PWD/scratch --input $HERE/a:sample --output result:$HERE/stored -- cp sample result
        echo 33 >a; same 33 $(run --cwd $PWD/scratch --input $HERE/a:sample -- cat sample)
        exits 1 run --cwd $PWD/scratch --input $HERE/b:sample -- true; says 'would overwrite'
        exits 74 run --cwd $PWD/scratch --output result:$HERE/later -- true; test ! -e later
        exits 0 muster task explain last; says 'older than this run'"#,
    );
}

#[test]
fn an_array_fails_if_its_script_changes_or_its_items_overwrite_each_other() {
    with_queue(
        r"printf '#!/bin/sh\necho true >>%s/script\n' $PWD >script
        exits 1 run --array 1-2 --input $HERE/script -- ./script; says '^1.2 .*script has changed since item 1 read it'
        run --array 1-2 --output out:$HERE/merged -- sh -c 'mkdir out; echo same >out/README; echo {{.}} >out/{{.}}'
        exits 1 run --array 1-2 --output out:$HERE/merged -- sh -c 'mkdir out; echo {{.}} >out/result'
        says 'overwritten .*merged/result, which item 1 had stored'
        exits 1 run --array 1-2 --output out:$HERE/many -- sh -c 'mkdir out; cd out; seq 1001 | xargs touch'
        says 'at most 1000 files'; test ! -e many",
    );
}

#[test]
fn logs_keep_their_order_and_earlier_attempts_and_items_name_their_errors() {
    with_queue(
        r#"printf '=1+1\r\n\r\nliver\r\n' >list
        exits 1 run --each-line list --env 'ORGAN={{.}}' --input list -- sh -c '
            seq 60000; sleep 0.2; echo middle >&2; sleep 0.2; echo $MUSTER_ATTEMPT; sleep 0.2; echo "no $ORGAN" >&2; false'
        says '^1.2 (liver) on .* exited with code 1: no liver$'
        exits 0 muster task items 1 --csv; says "^1,\"'=1+1\",\"failed\""
        muster task rerun 1.2; exits 1 muster task wait 1
        same '60000 middle 2 no liver' "$(muster task logs 1.2 2>&1 | tail -n 5 | head -n 4 | xargs)"
        same 1 "$(muster task logs 1.2 --attempt 1 | tail -n 1)"
        exits 0 muster task show 1.2; says 'value  *liver'; says 'earlier  *attempt 1: it exited with code 1'
        echo '{"command": ["pwd"], "memory": "100M", "retry": 2}' >tasks; same $PWD $(run --file tasks)
        same 'failed success failed' "$(for task in 1 2 3; do muster task status $task; done | xargs)"
        mkdir folder; mv list folder; muster copy folder twin; diff -r folder twin
        exits 64 muster copy tasks web-1; exits 64 muster copy folder web-1:srv"#,
    );
}
