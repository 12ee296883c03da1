//! A sweep over files with odd names, staged from and to S3 and `WebDAV`, with a broken worker and items that need more memory.

use std::time::Duration;

use muster_testkit::storage::{ACCESS_KEY, SECRET_KEY, StorageServer};
use muster_testkit::{
    PATIENCE, Running, Sandbox, count, figure, guide, install_release, program_for_hosts, python, replace_program,
    skipped, wait_for,
};
use nix::sys::signal::Signal;

use crate::Lab;

const NAMES: [&str; 10] =
    ["a b", "a%20b", "x#1", "ready?", "it's", "x;echo y", "$(id) \"q\"", "=1+ü&", "t 12:30:05", "-n {{.}}"];

/// The items whose number ends with 0, 4 or 8 need 100 MB in the first program of a pipeline. Only one worker has the program `measure`.
const SCRIPT: &str = r#"#!/bin/sh
set -e
measure "$1" >result
case $(cat sample) in *[048]) head -c 100M /dev/zero | tail -n 1 | wc -c >/dev/null ;; esac
cat sample reference >>result
"#;

const BY_COMMANDS: &str = r#"
task=$(muster task submit --each-line names --memory 40M --input analyse --input "$S3/in/{{.}}:sample" \
    --input "$DAV/in/{{.}}:reference" --output "result:$S3/out/{{.}}" --output "result:$DAV/out/{{.}}" -- sh -c './analyse {{.}}')
muster task submit --after "$task" -- touch published
echo 'exit 1' >analyse
if muster task wait "$task"; then exit 1; fi
muster task items "$task" --failed --csv >failed
grep -q '"ran out of memory",.*"healthy"' failed
grep -c '"exited with code 127",.*"broken",.*measure: not found' failed | grep -qx 3
muster task rerun "$task" --memory 300M
muster task wait "$task,$((task + 1))"
"#;

const FROM_PYTHON: &str = r#"python3 -B - <<'END'
import os
from pathlib import Path
import muster

s3, dav, names = os.environ["S3"], os.environ["DAV"], Path("names").read_text().splitlines()
tasks = muster.connect().tasks
task = tasks.submit(
    "./analyse {{.}}",
    items=names,
    memory="40M",
    input=["analyse", s3 + "/in/{{.}}:sample", dav + "/in/{{.}}:reference"],
    output=["result:" + store + "/out/{{.}}" for store in (s3, dav)],
)
later = tasks.submit(["touch", "published"], after=[task])
Path("analyse").write_text("exit 1")
assert not task.wait()
failed = task.items(failed=True)
codes = [item.exit_code for item in failed if item.worker == "broken"]
assert codes == [127] * 3, failed
assert all(item.item[-1] in "048" and item.outcome == "out_of_memory" for item in failed if item.worker == "healthy")
assert task.rerun(memory="300M").wait() and later.wait()
END
"#;

fn start_worker(lab: &Lab, name: &str, path: &str) -> Running {
    let mut command = lab.sandbox.command(&["worker", "--name", name, "--cpus", "1", "--memory", "1G"]);
    command.env("PATH", path);
    Running::start(command)
}

fn sweep(driver: &str) {
    let (s3, dav, temporary) = (StorageServer::s3(), StorageServer::web("webdav"), tempfile::tempdir().unwrap());
    let mut sandbox = Lab::new().sandbox;
    let netrc = sandbox.write("netrc", &format!("machine 127.0.0.1 login {ACCESS_KEY} password {SECRET_KEY}"));
    sandbox.set_variable("NETRC", netrc.display().to_string());
    sandbox.set_variable("TMPDIR", temporary.path().display().to_string());
    sandbox.set_variable("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../../python").to_owned());
    sandbox.set_variable("S3", s3.s3_url("lab"));
    sandbox.set_variable("DAV", format!("dav://{}", dav.address));
    let lab = Lab::of(sandbox);
    let run = |script: &str| guide::shell(&lab.sandbox, script).wait_within(Duration::from_mins(30)).success();

    let names: Vec<String> =
        (0..count(12, 2000)).map(|number: usize| format!("{} {number}", NAMES[number % 10])).collect();
    for name in &names {
        lab.sandbox.write(&format!("in/{name}"), &format!("{name}\n"));
    }
    lab.sandbox.write("names", &names.join("\n"));
    lab.sandbox.write("analyse", SCRIPT);
    let tools = lab.sandbox.write("tools/measure", "#!/bin/sh\nprintf '%s\\n' \"$1\"\n").with_file_name("");
    run(
        "chmod +x tools/measure; muster data mkdir $S3; muster copy in $S3/; muster copy in $DAV/; muster data mkdir $DAV/out",
    );

    let controller = lab.serve(&[]);
    let healthy = start_worker(&lab, "healthy", &format!("{}:/usr/bin:/bin", tools.display()));
    let broken = start_worker(&lab, "broken", "/usr/bin:/bin");
    let workers = || lab.json("task workers")["workers"].as_array().filter(|workers| workers.len() == 2).cloned();
    let enforces_memory =
        wait_for("both workers", PATIENCE, workers).iter().all(|worker| worker["enforces_memory"] == true);
    if enforces_memory {
        run(driver);
    }
    for worker in [healthy, broken] {
        worker.signal(Signal::SIGTERM);
        worker.wait().success();
    }
    controller.kill();
    if !enforces_memory {
        skipped("limiting memory needs root and a memory controller");
    }

    run("test -e published; muster copy $S3/out from-s3; muster copy $DAV/out from-dav");
    for folder in ["from-s3", "from-dav"].map(|name| lab.sandbox.work().join(name)) {
        assert_eq!(fs_err::read_dir(&folder).unwrap().count(), names.len());
        for name in &names {
            assert_eq!(fs_err::read_to_string(folder.join(name)).unwrap(), format!("{name}\n").repeat(3));
        }
    }
    figure("files", names.len() as u64);
}

#[test]
#[ignore = "soak long"]
fn every_result_is_right_after_one_rerun_by_commands() {
    sweep(BY_COMMANDS);
}

#[test]
fn every_result_is_right_after_one_rerun_from_python() {
    sweep(FROM_PYTHON);
}

#[test]
#[ignore = "soak sweep"]
fn snakemake_runs_the_workflow_of_its_guide() {
    let libraries = ["snakemake==9.27.2", "snakemake-executor-plugin-cluster-generic==1.0.9"];
    let python = python(env!("CARGO_TARGET_TMPDIR"), "snakemake-1", &libraries);
    let page = fs_err::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/snakemake.md")).unwrap();
    let page = page.replace("snakemake --profile", &format!("{} -m snakemake --profile", python.display()));
    guide::run_to_end(&Lab::new().sandbox, &page);
}

/// Each task succeeds once the file `fixed` exists. Before that, only the item `b` does.
const STORED_BY_0_5: &str = r#"printf '%s\n' 'a b' b "it's" >names; echo '[{"n": 1}, 2]' >values
step='test "$MUSTER_ITEM" = b -o -e fixed && echo "$MUSTER_ITEM"'
muster task submit -- sh -c 'echo single; test -e fixed'
muster task submit --each-line names -- sh -c "$step"
muster task submit --after 2 -- touch published
muster task submit --array 5-7 -- sh -c "$step"
muster task submit --each-json values -- sh -c "$step"
muster task submit --each-line names --input "file://$PWD/fixed:in" --output "out:file://$PWD/out/{{.}}" -- cp in out
exits 1 muster task wait 1-6"#;

const RERUN_TODAY: &str = r#"same 6 "$(muster task ls --json | grep -c '"id"')"
same single "$(muster task logs 1)"
values() { muster task items "$@" --csv | tail -n +2 | cut -d , -f 2 | tr -d '"' | paste -sd /; }
same "a b/b/it's" "$(values 2)"; same "a b/it's" "$(values 2 --failed)"; same 5/6/7 "$(values 4 --failed)"
touch fixed; mkdir -p out
muster task rerun 1,2,4,5,6
muster task wait 1-6
test -e published
same "a b/b/it's" "$(muster task logs 2 | paste -sd /)"; same 5/6/7 "$(muster task logs 4 | paste -sd /)"
same "a b/b/it's" "$(ls out | paste -sd /)"
same "a b/b/it's" "$(muster task submit --wait --each-line names -- echo '{{.}}' | paste -sd /)""#;

#[test]
#[ignore = "soak sweep"]
fn tasks_that_0_5_has_stored_are_listed_and_rerun() {
    let folder = tempfile::tempdir().unwrap();
    let program = install_release("0feac4ab", folder.path());
    let lab = Lab::of(Sandbox::new(&program).with_variable("TMPDIR", folder.path().display().to_string()));
    for script in [STORED_BY_0_5, RERUN_TODAY] {
        let processes = [lab.serve(&[]), lab.start("worker --cpus 1")];
        lab.script(script);
        for process in processes.into_iter().rev() {
            process.signal(Signal::SIGTERM);
            process.wait();
        }
        replace_program(&program_for_hosts(), &program);
    }
}
