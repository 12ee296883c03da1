//! The story of one cluster: it breaks, is repaired, works, grows and shrinks.

use muster_testkit::{Output, PATIENCE, Sandbox, Traces, scenarios, wait_for};
use serde_json::Value;

use crate::{COLD_TIMEOUT, new_sandbox, require_debian_nodes};

/// A file that compute nodes wait for, which the head creates: all nodes share one `/home`.
const GATE: &str = "/home/student/gate";

/// Variables that contain scripts, with the users that run them.
const SCRIPTS: [(&str, &str); 8] = [
    ("prolog_slurmctld", "slurm"),
    ("prolog", "root"),
    ("task_prolog", "student"),
    ("srun_prolog", "student"),
    ("srun_epilog", "student"),
    ("task_epilog", "student"),
    ("epilog", "root"),
    ("epilog_slurmctld", "slurm"),
];

/// The cluster file, with additional lines for its variables and for the group `compute`.
fn file(vars: &str, compute: &str) -> String {
    format!(
        "cluster: slurm
vars:
  shared_home: true
  users:
    - {{ name: student, uid: 2001 }}
    - {{ name: tutor, uid: 2002, account: physics, admin: true }}
{vars}
  production: false
groups:
  head: {{ recipe: slurm/head, image: debian-12, size: {{ memory: 768M }} }}
  compute:
    recipe: slurm/compute
    image: debian-12
    count: 2..4
    size: {{ memory: 256M }}
{compute}
  login: {{ recipe: slurm/login, image: debian-12 }}
"
    )
}

fn exec(sandbox: &Sandbox, node: &str, words: &[&str]) -> Output {
    sandbox.muster(&[&["exec", node, "--"], words].concat())
}

/// Runs a shell command on a node, as one of its users.
fn as_user(sandbox: &Sandbox, node: &str, user: &str, line: &str) -> Output {
    let home = format!("/home/{user}");
    sandbox.muster(&["exec", node, "--user", user, "--cwd", &home, "--", "sh", "-c", line])
}

fn lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    lines.sort_unstable();
    lines
}

/// Returns the accounting records of a job, once `count` of them exist.
fn accounted(sandbox: &Sandbox, job: &str, count: usize) -> Vec<String> {
    wait_for(&format!("{count} records of job {job}"), PATIENCE, || {
        let words = ["sacct", "-aXn", "-P", "-j", job, "-o", "user,account,state"];
        let said = exec(sandbox, "head-1", &words).success().stdout;
        let ended = said.lines().filter(|line| line.ends_with("|COMPLETED")).count() == count;
        ended.then(|| said.lines().map(str::to_owned).collect())
    })
}

/// The creation times of these nodes' machines.
fn births(sandbox: &Sandbox, nodes: &str) -> String {
    let said = exec(sandbox, nodes, &["stat", "-c", "%n %Y", "/proc/1"]).success().stdout;
    lines(&said).join("\n")
}

fn outcome<'a>(outcome: &'a Value, node: &str) -> &'a Value {
    let nodes = outcome["nodes"].as_array().unwrap();
    nodes.iter().find(|one| one["name"] == node).unwrap_or_else(|| panic!("no {node} in {outcome}"))
}

scenarios! {
    "story.scenarios.md":
    mistakes_have_a_place_before_anything_is_made,
}

#[test]
#[ignore = "soak slurm"]
fn a_cluster_that_breaks_is_repaired_works_grows_and_shrinks_under_its_jobs() {
    require_debian_nodes();
    let sandbox = new_sandbox();
    let before = sandbox.traces();
    breaks_and_is_mended(&sandbox);
    runs_scripts_around_jobs(&sandbox);
    works(&sandbox);
    tells_of_a_drained_node(&sandbox);
    remembers_what_was_resumed(&sandbox);
    restarts_while_a_job_starts(&sandbox);
    grows(&sandbox);
    shrinks(&sandbox);
    ends_the_access_of_a_user(&sandbox);
    loses_a_user(&sandbox);
    sandbox.muster(&["down", "--yes"]).success();
    Traces::assert_same(&before, &sandbox.traces());
}

/// slurmd cannot start, and its message is reported. Nodes that are ready are kept, and the next `up` continues.
fn breaks_and_is_mended(sandbox: &Sandbox) {
    let broken = "    files: { /etc/default/slurmd: \"SLURMD_OPTIONS=--no-such-option\\n\" }";
    sandbox.write("cluster.yaml", &file("", broken));
    let failed = sandbox.start(&["up", "--yes"]).wait_within(COLD_TIMEOUT);
    assert_eq!(failed.code, 3, "{failed}");
    for words in [
        "failed: compute-1, reload[slurmd]",
        "slurmd does not start: /usr/sbin/slurmd: unrecognized option '--no-such-option'",
        "2 of 4 ready",
    ] {
        assert!(failed.stderr.contains(words), "`{words}` is not in {failed}");
    }
    let head = births(sandbox, "head-1");
    sandbox.write("cluster.yaml", &file(&scripts(), ""));
    sandbox.muster(&["up", "--yes"]).success();
    assert_eq!(births(sandbox, "head-1"), head);
}

/// Scripts around jobs and steps: each records its user. The output of a task's prolog sets the task's environment.
fn scripts() -> String {
    let script = |(name, _): (&str, &str)| {
        let says = match name {
            "task_prolog" => "echo export GREETING=hello",
            "prolog_slurmctld" => "test $SLURM_JOB_NAME != slow || sleep 2",
            _ => "true",
        };
        format!(
            "  {name}: |\n    #!/bin/sh\n    {says}\n    mkdir -p -m 1777 /tmp/who\n    touch /tmp/who/{name}-$(id -un)\n"
        )
    };
    SCRIPTS.into_iter().map(script).collect()
}

fn runs_scripts_around_jobs(sandbox: &Sandbox) {
    as_user(sandbox, "head-1", "student", "srun -w compute-1 true").success();
    for (name, user) in SCRIPTS {
        let node = if name.contains("slurmctld") || name.contains("srun") { "head-1" } else { "compute-1" };
        let file = format!("/tmp/who/{name}-{user}");
        wait_for(&format!("{file} on {node}"), PATIENCE, || {
            (exec(sandbox, node, &["test", "-e", &file]).code == 0).then_some(())
        });
    }
}

fn works(sandbox: &Sandbox) {
    let names = exec(sandbox, "head-1", &["srun", "-N", "2", "hostname"]).success().stdout;
    assert_eq!(lines(&names), ["compute-1", "compute-2"]);
    let array = "sbatch --parsable --wait --array=1-20 --wrap 'echo $GREETING $SLURM_ARRAY_TASK_ID'";
    let job = as_user(sandbox, "login-1", "student", array).success().stdout;
    let job = job.trim();
    assert_eq!(accounted(sandbox, job, 20), vec!["student|users|COMPLETED"; 20]);
    let said = as_user(sandbox, "head-1", "student", &format!("cat slurm-{job}_20.out")).success().stdout;
    assert_eq!(said, "hello 20\n", "the prolog, and the home that all nodes share");
    let nobody = exec(sandbox, "head-1", &["runuser", "-u", "nobody", "--", "srun", "-D", "/", "true"]);
    assert!(nobody.code != 0 && nobody.stderr.contains("Invalid account"), "{nobody}");
    let admins = exec(sandbox, "head-1", &["sacctmgr", "-nP", "show", "user", "tutor", "format=user,admin"]).success();
    assert_eq!(admins.stdout, "tutor|Administrator\n");
}

/// A node that was drained in Slurm itself is reported, and stays drained.
fn tells_of_a_drained_node(sandbox: &Sandbox) {
    let update = |words: &[&str]| {
        exec(sandbox, "head-1", &[&["scontrol", "update", "nodename=compute-2"], words].concat()).success();
    };
    update(&["state=drain", "reason=broken"]);
    wait_for("the warning", PATIENCE, || {
        sandbox.muster(&["status"]).to_string().contains("compute-2: it was drained in Slurm: broken").then_some(())
    });
    let resumed = sandbox.muster(&["node", "resume", "compute-2"]).success();
    assert!(resumed.stderr.contains("it stays drained for \"broken\""), "{resumed}");
    update(&["state=undrain"]);
}

/// Slurm's controller saves its state periodically, and loses later changes in a crash.
fn remembers_what_was_resumed(sandbox: &Sandbox) {
    let crash = "systemctl kill -s KILL slurmctld; sleep 0.5; systemctl start slurmctld";
    sandbox.muster(&["node", "drain", "compute-2"]).success();
    exec(sandbox, "head-1", &["sh", "-c", "sleep 6"]).success();
    sandbox.muster(&["node", "resume", "compute-2"]).success();
    exec(sandbox, "head-1", &["sh", "-c", crash]).success();
    wait_for("the node to take work again", PATIENCE, || {
        let state = exec(sandbox, "head-1", &["sinfo", "-hN", "-n", "compute-2", "-o", "%T"]).stdout;
        (state.trim() == "idle").then_some(())
    });
}

/// Every change of members restarts the controller; here a job is still in its prolog.
fn restarts_while_a_job_starts(sandbox: &Sandbox) {
    let job = as_user(sandbox, "head-1", "student", "sbatch --parsable -J slow --wrap true").success().stdout;
    let restart = "while squeue -h -t PD | grep -q .; do sleep 0.1; done; slurm-start slurmctld";
    exec(sandbox, "head-1", &["sh", "-c", restart]).success();
    assert_eq!(accounted(sandbox, job.trim(), 1), ["student|users|COMPLETED"]);
}

fn grows(sandbox: &Sandbox) {
    let old = births(sandbox, "head-1,compute-[1-2]");
    let scaled = sandbox.muster(&["scale", "compute=4", "--yes", "--json"]).success().json();
    assert!(outcome(&scaled, "compute-4")["phase"] == "ready", "{scaled}");
    assert_eq!(outcome(&scaled, "compute-1")["changed"], 0, "{scaled}");
    let names = exec(sandbox, "head-1", &["srun", "-N", "4", "hostname"]).success().stdout;
    assert_eq!(lines(&names), ["compute-1", "compute-2", "compute-3", "compute-4"]);
    let seen = exec(sandbox, "login-1", &["sinfo", "-hN", "-o", "%N %T"]).success().stdout;
    assert_eq!(seen.lines().count(), 4, "{seen}");
    assert_eq!(births(sandbox, "head-1,compute-[1-2]"), old);
}

/// A job on a node that is being removed is named when the time limit is reached; without a limit, it is waited for.
fn shrinks(sandbox: &Sandbox) {
    let line = format!("sbatch --parsable -w compute-4 -J held --wrap 'until test -e {GATE}; do sleep 0.1; done'");
    let job = as_user(sandbox, "head-1", "student", &line).success().stdout;
    let job = job.trim();
    wait_for("the job to run", PATIENCE, || {
        let state = exec(sandbox, "head-1", &["squeue", "-h", "-j", job, "-o", "%T"]).success().stdout;
        (state.trim() == "RUNNING").then_some(())
    });
    // The time may be over before Slurm has answered, as when the removal of compute-3 restarts its controller.
    wait_for("the job's name", PATIENCE, || {
        let held = sandbox.muster(&["scale", "compute=2", "--yes", "--drain-timeout", "3s"]);
        assert_ne!(held.code, 0, "{held}");
        held.stderr.contains(&format!("job {job} of student (held): RUNNING")).then_some(())
    });
    exec(sandbox, "compute-4", &["true"]).success();
    // A job that waits for this node by name is reported, and runs elsewhere.
    let waiting =
        as_user(sandbox, "head-1", "student", "sbatch --parsable -w compute-4 --exclusive -J next --wrap true");
    let waiting = waiting.success().stdout.trim().to_owned();
    let scaling = sandbox.start(&["scale", "compute=2", "--yes"]);
    wait_for("the node to drain", PATIENCE, || {
        let state = exec(sandbox, "head-1", &["sinfo", "-hN", "-n", "compute-4", "-o", "%T"]).success().stdout;
        (state.trim() == "draining" && scaling.is_running()).then_some(())
    });
    as_user(sandbox, "head-1", "student", &format!("touch {GATE}")).success();
    let scaled = scaling.wait().success();
    let words = format!("compute-4: job {waiting} of student (next) waits for compute-4");
    assert!(scaled.stderr.contains(&words), "{scaled}");
    assert_eq!(accounted(sandbox, job, 1), ["student|users|COMPLETED"]);
    assert_eq!(accounted(sandbox, &waiting, 1), ["student|users|COMPLETED"]);
    for node in ["head-1", "login-1"] {
        let left = exec(sandbox, node, &["sinfo", "-hN", "-o", "%N"]).success().stdout;
        assert_eq!(lines(&left), ["compute-1", "compute-2"], "on {node}");
    }
}

/// A user who was removed from the list can submit no more jobs; running and pending jobs continue, and accounting records are kept.
fn loses_a_user(sandbox: &Sandbox) {
    let fewer = file("", "").replacen("    - { name: student, uid: 2001 }\n", "", 1);
    sandbox.write("cluster.yaml", &fewer);
    let line = "rm gate; sbatch --parsable -J last --wrap 'touch begun; until test -e gate; do sleep 0.1; done'";
    let job = as_user(sandbox, "head-1", "student", line).success().stdout;
    let line = format!("sbatch --parsable -d afterok:{} --wrap true", job.trim());
    let pending = as_user(sandbox, "head-1", "student", &line).success().stdout;
    wait_for("the job to begin", PATIENCE, || {
        (as_user(sandbox, "head-1", "student", "test -e begun").code == 0).then_some(())
    });
    sandbox.muster(&["up", "--yes"]).success();
    exec(sandbox, "login-1", &["su", "student", "-c", "true"]).exits(1);
    // The accounting tells the controller a moment later.
    wait_for("the refusal", PATIENCE, || {
        as_user(sandbox, "head-1", "student", "srun true").stderr.contains("accounting/QOS policy").then_some(())
    });
    as_user(sandbox, "head-1", "student", "touch gate").success();
    for job in [job, pending] {
        assert_eq!(accounted(sandbox, job.trim(), 1), ["student|users|COMPLETED"]);
    }
    let words = ["sacct", "-aXn", "-P", "-S", "now-1hour", "-u", "student", "-o", "state"];
    let record = exec(sandbox, "head-1", &words).success().stdout;
    assert!(record.lines().count() >= 21, "{record}");
    let names = exec(sandbox, "head-1", &["srun", "-N", "2", "hostname"]).success().stdout;
    assert_eq!(lines(&names), ["compute-1", "compute-2"]);
}

fn ends_the_access_of_a_user(sandbox: &Sandbox) {
    let submit = || as_user(sandbox, "head-1", "student", "sbatch --hold --wrap true");
    submit().success();
    let ended = sandbox.muster(&["access", "end", "student", "--yes", "--json"]).success();
    assert!(ended.stdout.contains("1 in Slurm, which still start"), "{ended}");
    wait_for("the refusal", PATIENCE, || submit().stderr.contains("AssocGrpSubmitJobsLimit").then_some(()));
    sandbox.muster(&["access", "allow", "student"]).success();
    wait_for("a new job", PATIENCE, || (submit().code == 0).then_some(()));
    exec(sandbox, "head-1", &["scancel", "--user", "student"]).success();
}
